/** How a request carries its grant, and how the answer acknowledges it. */
import type { IncomingHttpHeaders } from 'node:http';
import { HoldfastError } from '../../model/errors.ts';
import type { lockOf } from '../grants/guard-options.ts';
import { type PresentedGrant, presentedFromText } from '../grants/presented-grant.ts';

/** The text of a grant, a signed token, or a number. */
export const TOKEN_HEADER = 'holdfast-token';
export const HOLDER_HEADER = 'holdfast-holder';
/** In an answer: the token with which a guard has raised the mark before the request was handled. */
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
    const text = `this request needs a grant of the lock ${JSON.stringify(lock)}: acquire it and send String(grant) as Holdfast-Token`;
    super('invalid-token', text);
  }
}
