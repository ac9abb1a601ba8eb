/**
 * The fencing rule that every guard applies. `marks/mark.ts` implements the comparison.
 *
 * A resource's high-water mark is the highest fencing token it has accepted. A guard rejects any
 * token below the mark, and advances the mark when it accepts a higher one. The mark never
 * decreases, so a stale holder is still fenced off whenever it wakes up. Guards differ only in how
 * they make the check and the write one atomic step.
 */
import { invalidArgument } from '../model/errors.ts';
import type { Token } from '../model/token.ts';

/**
 * How many times a fencing token can be used.
 *
 * - `reusable`: A holder can write any number of times with the same token.
 * - `single-use`: Each token can write only once, which suits tickets, scheduled runs, and purges.
 * @beta
 */
export type TokenRule = 'reusable' | 'single-use';

/** Throws `invalid-argument` for an unknown `rule`, so that a typo can't select the wrong one. */
export function checkRule(rule: TokenRule = 'reusable'): TokenRule {
  if (rule === 'reusable' || rule === 'single-use') return rule;
  const text = `The \`rule\` option must be 'reusable' or 'single-use', but got ${JSON.stringify(rule)}.`;
  throw invalidArgument(text);
}

/** The high-water mark of a resource that hasn't seen a token yet. Every token is higher. */
export const NO_MARK: Token = 0;

/**
 * Builds the `stale-token` message. A token that equals the mark is rejected under the `single-use`
 * rule. `origin` says who advanced the mark and when, in parentheses with a leading space.
 */
export function rejectionText(token: Token, mark: Token, origin = ''): string {
  if (token === mark) {
    return `Stale fencing token ${token}: this resource has already accepted it${origin}, and a single-use token works only once. To make another write, acquire the lock again.`;
  }
  return `Stale fencing token ${token}: this resource has already seen token ${mark} from a newer lock holder${origin}. Acquire the lock again before retrying.`;
}
