/** Formats members, tokens, and times for display. */

/**
 * Names a member with letters: A to Z, then AA, AB, and so on. That way, a member can't be mistaken
 * for a token, a term, or a time.
 */
export function formatMember(member: number): string {
  const letter = String.fromCharCode(65 + (member % 26));
  return member < 26 ? letter : formatMember(Math.floor(member / 26) - 1) + letter;
}

const NUMBERS_PER_EPOCH = 2 ** 32;

/** A token with an epoch in its upper bits is written as `epoch:number`. */
export function formatToken(token: number): string {
  const epoch = Math.floor(token / NUMBERS_PER_EPOCH);
  return epoch === 0 ? `${token}` : `${epoch}:${token % NUMBERS_PER_EPOCH}`;
}

export function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

const numbers = new Intl.NumberFormat('en', { maximumFractionDigits: 3 });

function findUnit(ms: number): readonly [name: string, unitMs: number] {
  if (ms >= 300_000) return ['min', 60_000];
  return ms >= 1_000 ? ['s', 1_000] : ['ms', 1];
}

/** Rounds a duration up to 1, 2, 5, 10, 20, and so on, in the unit that it's displayed in. */
export function roundUpMs(ms: number): number {
  const [, unitMs] = findUnit(ms);
  const power = unitMs * 10 ** Math.floor(Math.log10(ms / unitMs));
  const rounded = [1, 2, 5, 10].find((factor) => factor * power >= ms * 0.999)! * power;
  // Rounding up can change the unit. For example, 500 s is shown in minutes, so round it again.
  return findUnit(rounded)[1] === unitMs ? rounded : roundUpMs(rounded);
}

export function formatMs(ms: number): string {
  const [name, unitMs] = findUnit(ms);
  return `${numbers.format(ms / unitMs)} ${name}`;
}

/**
 * Formats a duration that keeps changing, such as a countdown. The unit and precision depend only
 * on `greatestMs`, so the text doesn't jump around.
 */
export function formatRunningMs(ms: number, greatestMs: number): string {
  const [name, unitMs] = findUnit(greatestMs);
  return `${(ms / unitMs).toFixed(greatestMs / unitMs < (unitMs === 1 ? 20 : 200) ? 1 : 0)} ${name}`;
}
