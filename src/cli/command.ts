/** The interface of the commands, and helpers that several of them use. */

import type { Engine } from '../engine/contract.ts';
import { invalidArgument } from '../model/errors.ts';
import { openEngine } from '../open-engine.ts';
import { suggest } from './suggestion.ts';

/** All commands by name. Each has its own file, which is loaded only when it is needed. */
export type Commands = Readonly<Record<string, () => Promise<{ readonly command: Command }>>>;

/** The file of each command exports this as `command`. */
export interface Command {
  /** One line for `holdfast --help`. Commands that only other commands start have none. */
  readonly about: string | undefined;
  readonly usage: string;
  /** Resolves to the exit code. `commands` is for `help` and `completion`, which list other commands. */
  run(args: readonly string[], commands?: Commands): Promise<number>;
}

/** Each verb parses its own options, so that options of other verbs are refused and not ignored. */
type Verb = (args: readonly string[]) => Promise<number>;

/** The server or store that a command for operators uses. */
export function serverUrl(given: string | undefined): string {
  return given ?? process.env.HOLDFAST_URL ?? 'etcd://127.0.0.1:2379';
}

/** How long commands for operators wait for the answer of a server. */
export const SERVER_MS_MAX = 120_000;

/** Runs the verb that the arguments begin with. `otherwise` is the verb if they begin with an option. */
export async function runVerb(
  verbs: Readonly<Record<string, Verb>>,
  args: readonly string[],
  otherwise?: string,
): Promise<number> {
  const isNamed = args.length > 0 && !args[0]!.startsWith('-');
  const name = isNamed ? args[0] : otherwise;
  if (name !== undefined && Object.hasOwn(verbs, name)) {
    return await verbs[name]!(isNamed ? args.slice(1) : args);
  }
  const known = Object.keys(verbs);
  const hint = suggest(name ?? '', known);
  const text = `write one of these after the command: ${known.join(', ')}${hint}`;
  throw invalidArgument(text);
}

/** Prints a text for people, or with `--json` an object for programs. */
export function printResult(isJson: boolean | undefined, text: string, json: object): void {
  console.log(isJson ? JSON.stringify(json) : text);
}

/** Parses the value of an option. `option` is its name with the dashes. */
export function wholeNumber(
  option: string,
  text: string,
  least = 0,
  most: number = Number.MAX_SAFE_INTEGER,
): number {
  const value = Number(text);
  if (/^\d+$/.test(text) && value >= least && value <= most) return value;
  const hasLimit = most < Number.MAX_SAFE_INTEGER || value > most;
  const range = hasLimit ? ` from ${least} to ${most}` : least > 0 ? ` from ${least}` : '';
  throw invalidArgument(
    `${option} takes a whole number${range}, not ${JSON.stringify(text.slice(0, 40))}`,
  );
}

/** Parses `--era-at-least`. @default 0 */
export function eraOption({ 'era-at-least': era = '0' }: { 'era-at-least'?: string }): number {
  return wholeNumber('--era-at-least', era);
}

/** Refuses options that have no effect without another one. `needs` maps each option to the option that it requires. */
export function checkOptionDependencies(
  values: object,
  needs: Readonly<Record<string, string>>,
): void {
  const given = new Map(Object.entries(values).filter(([, value]) => (value ?? false) !== false));
  for (const [name, other] of Object.entries(needs)) {
    if (!given.has(name) || given.has(other)) continue;
    const text = `--${name} has no effect without --${other}: set both`;
    throw invalidArgument(text);
  }
}

/** `file:` or a plain path. */
export function isDirectory(url: string): boolean {
  return !/^[a-z][a-z0-9+.-]+:/i.test(url) || /^file:/i.test(url);
}

/** Does not create a missing directory, because its path may be mistyped. */
export function openExisting(url: string): Promise<Engine> {
  return isDirectory(url) ? openEngine(url, { create: false }) : openPatiently(url);
}

/** Uses a long timeout for a busy server, because an operator would only try again. */
export function openPatiently(url: string): Promise<Engine> {
  return openEngine(url, /^(etcd|postgres)/i.test(url) ? { callTimeoutMs: SERVER_MS_MAX } : {});
}
