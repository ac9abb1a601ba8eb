/**
 * The order of holders, by which every guard decides (`marks/mark.ts`).
 *
 * The mark is the highest token that a resource has admitted. An operation is admitted only if its token
 * passes the mark, and then the token becomes the mark. So a mark never falls, and a stale holder that
 * wakes up stays refused. Guards differ only in how they make the mark and the effect one atomic step.
 */
import { invalidArgument } from '../model/errors.ts';
import type { Token } from '../model/token.ts';

/**
 * `reusable`: a holder may act many times under one token (token ≥ mark).
 * `single-use`: each token may act once (token > mark), as for tickets, scheduled runs, and purges.
 * @beta
 */
export type TokenRule = 'reusable' | 'single-use';

/** Checks the option `rule`, because a mistyped rule could otherwise act as the other one. Errors: `invalid-argument`. */
export function checkRule(rule: TokenRule = 'reusable'): TokenRule {
  if (rule === 'reusable' || rule === 'single-use') return rule;
  const text = `rule: expected 'reusable' or 'single-use', got ${JSON.stringify(rule)}`;
  throw invalidArgument(text);
}

/** The mark of a resource that has admitted no token yet. Every token passes it. */
export const NO_MARK: Token = 0;

/** The message of a refusal. The rule `single-use` also refuses a token that equals the mark. */
export function rejectionText(token: Token, mark: Token): string {
  if (token === mark) return `stale: token ${token} = mark ${mark}, and each token acts only once`;
  return `stale: token ${token} < mark ${mark}`;
}
