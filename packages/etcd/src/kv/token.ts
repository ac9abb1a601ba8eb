/** Turns etcd's revisions into fencing tokens. */
import type { Token } from 'holdfast';
import type { Header, Revision } from './transaction.ts';

/** Returns a revision's fencing token, using the offset from a response's header. */
export function tokenAt(
  { tokenOffset = 0 }: Pick<Header, 'tokenOffset'>,
  revision: Revision,
): Token {
  return revision + tokenOffset;
}
