/** The headers that carry a grant in a request and acknowledge it in the response. */
import type { IncomingHttpHeaders } from 'node:http';
import { HoldfastError } from '../../model/errors.ts';
import type { lockOf } from '../grants/guard-options.ts';
import { type PresentedGrant, presentedFromText } from '../grants/presented-grant.ts';

/** Contains a grant in string form, a certificate, or a bare fencing token. */
export const TOKEN_HEADER = 'holdfast-token';
export const HOLDER_HEADER = 'holdfast-holder';
/** A response header with the token that the guard fenced with before the request was handled. */
export const FENCED_HEADER = 'holdfast-fenced';

/** Returns the grant that a request carries. */
export function presentedIn(
  headers: IncomingHttpHeaders,
  needed: ReturnType<typeof lockOf>,
): PresentedGrant {
  const { [TOKEN_HEADER]: text = '', [HOLDER_HEADER]: holder } = headers;
  if (text === '') throw new TokenMissing(needed.lock);
  return presentedFromText(String(text), needed, holder?.toString());
}

export class TokenMissing extends HoldfastError {
  constructor(lock: string) {
    const text = `This request needs a grant for the lock ${JSON.stringify(lock)}. Acquire the lock, and send String(grant) in the Holdfast-Token header.`;
    super('invalid-token', text);
  }
}
