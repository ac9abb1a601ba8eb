/** A kv's fencing tokens. */
import type { Token } from 'holdfast';

/** The token of a revision, given the header of an answer. */
export function tokenAt(
  { tokenOffset = 0 }: { readonly tokenOffset?: number | undefined },
  revision: number,
): Token {
  return revision + tokenOffset;
}
