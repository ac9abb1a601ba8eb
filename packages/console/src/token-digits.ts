/**
 * Finds where fencing tokens differ. A lock's tokens are long, and often differ only at the end.
 */

/** Matches the digits of a token that follows the word "token", or that makes up a whole string. */
export const TOKEN_PATTERN = /((?<=token )\d+|^\d+$)/g;

/**
 * Counts the leading digits that all of the tokens share, which is none if their lengths differ.
 * Returns `undefined` if there aren't two different tokens to compare.
 */
export function countSharedDigits(tokens: readonly number[]): number | undefined {
  const sorted = tokens.toSorted((a, b) => a - b);
  const [lowest, highest] = [String(sorted[0]), String(sorted.at(-1))];
  if (lowest === highest) return undefined;
  if (lowest.length !== highest.length) return 0;
  return [...lowest].findIndex((digit, at) => digit !== highest[at]);
}
