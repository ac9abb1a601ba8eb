/** Options and value parsers that several commands share. */

import { InvalidArgumentError } from 'commander';
import { parseDuration } from '../model/duration.ts';

export const URL_OPTION = [
  '--url <url>',
  'Lock backend: a directory, etcd://HOST, etcds://HOST?ca=FILE&cert=FILE&key=FILE, postgres://…, mysql://…, mongodb://…, or redis://… (default: HOLDFAST_URL, or a local per-user directory)',
] as const;
export const NAMESPACE_OPTION = [
  '--namespace <text>',
  'Namespace that your application uses',
] as const;
export const JSON_OPTION = ['--json', 'Output JSON'] as const;
export const ABOVE_OPTION = [
  '--above <token>',
  'Make sure that new fencing tokens are also higher than this one',
  wholeNumber(),
  0 as number,
] as const;

export function wholeNumber(least = 0, most = Number.MAX_SAFE_INTEGER): (text: string) => number {
  return (text) => {
    const value = Number(text);
    if (/^\d+$/.test(text) && value >= least && value <= most) return value;
    const hasLimit = most < Number.MAX_SAFE_INTEGER || value > most;
    const range = hasLimit ? ` from ${least} to ${most}` : least > 0 ? ` of at least ${least}` : '';
    throw new InvalidArgumentError(`Expected a whole number${range}.`);
  };
}

/** Rejects an invalid duration during argument parsing, before the command has done anything. */
export function duration(text: string): string {
  try {
    parseDuration(text, 'duration');
    return text;
  } catch {
    throw new InvalidArgumentError('Expected a number with a unit, such as 30s or 5m.');
  }
}

export function oneOf<const T extends string>(allowed: readonly T[]): (text: string) => T {
  return (text) => {
    if (allowed.includes(text as T)) return text as T;
    throw new InvalidArgumentError(`Expected one of: ${allowed.join(', ')}.`);
  };
}

/** Collects the values of a repeatable option. */
export function repeated(text: string, previous: string[] = []): string[] {
  return [...previous, text];
}
