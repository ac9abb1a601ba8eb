/** Options that several commands share, and parsers of their values. */

import { InvalidArgumentError } from 'commander';
import { parseDuration } from '../model/duration.ts';
import { invalidArgument } from '../model/errors.ts';

export const URL_OPTION = [
  '--url <url>',
  'where the locks are: a directory, etcd://HOST, etcds://HOST?ca=FILE&cert=FILE&key=FILE, postgres://…, redis://… (default: HOLDFAST_URL, or a directory for this user on this machine)',
] as const;
export const NAMESPACE_OPTION = ['--namespace <text>', 'the namespace of the programs'] as const;
export const JSON_OPTION = ['--json', 'print JSON, for programs'] as const;
export const ABOVE_OPTION = [
  '--above <token>',
  'new tokens are also above this one',
  wholeNumber(),
  0 as number,
] as const;

export function wholeNumber(least = 0, most = Number.MAX_SAFE_INTEGER): (text: string) => number {
  return (text) => {
    const value = Number(text);
    if (/^\d+$/.test(text) && value >= least && value <= most) return value;
    const hasLimit = most < Number.MAX_SAFE_INTEGER || value > most;
    const range = hasLimit ? ` from ${least} to ${most}` : least > 0 ? ` from ${least}` : '';
    throw new InvalidArgumentError(`It takes a whole number${range}.`);
  };
}

/** Refuses a wrong duration while the arguments are read, before the command has done anything. */
export function duration(text: string): string {
  try {
    parseDuration(text, 'duration');
    return text;
  } catch {
    throw new InvalidArgumentError('It takes a number with its unit, such as 30s or 5m.');
  }
}

export function oneOf<const T extends string>(allowed: readonly T[]): (text: string) => T {
  return (text) => {
    if (allowed.includes(text as T)) return text as T;
    throw new InvalidArgumentError(`It takes ${allowed.join(', ')}.`);
  };
}

/** For an option that can be given several times. */
export function repeated(text: string, previous: string[] = []): string[] {
  return [...previous, text];
}

/** `--client-ca` for `clientCa`. */
export function flagOf(name: string): string {
  return `--${name.replace(/[A-Z]/g, '-$&').toLowerCase()}`;
}

/** Refuses options that have no effect without another one. `needs` maps each option to the option that it requires. */
export function checkOptionDependencies<V extends object>(
  values: V,
  needs: { readonly [Name in keyof V]?: keyof V & string },
): void {
  const isGiven = (name: string): boolean => (values[name as keyof V] ?? false) !== false;
  for (const [name, other] of Object.entries(needs) as [string, string][]) {
    if (!isGiven(name) || isGiven(other)) continue;
    throw invalidArgument(`${flagOf(name)} has no effect without ${flagOf(other)}: set both`);
  }
}
