/**
 * The guard's scripts in `lua/`. Redis runs no other command during a script. Lua compares all tokens exactly, but formats
 * numbers with only 14 digits, so the scripts store and return the text that they were given.
 *
 * A mark is a hash with the fields of `Mark`. Two keys belong to the whole guard: a hash with `backendId` and `floor`,
 * and a sorted set with the last use of each mark that may be forgotten.
 */

import { createHash } from 'node:crypto';
import { SOURCES } from './lua/gen/sources.ts';

export const SWEPT_MARKS_MAX = 100;

/** The first item of the response to `CHECK_TOKEN`, and what follows it. */
export const RESPONSE = {
  /** The number of the mark, and the mark as JSON. */
  rejected: 0,
  /** The answers of the commands. */
  accepted: 1,
  /** The pinned backend ID. */
  otherBackend: 2,
  /** Nothing: this run was already carried out. */
  repeated: 3,
  /** The number of the command, and its error. */
  commandFailed: 4,
} as const;

export interface Script {
  readonly source: string;
  readonly sha: string;
}

function script(...files: readonly (keyof typeof SOURCES)[]): Script {
  const source = files.map((file) => SOURCES[file]).join('\n');
  return { source, sha: createHash('sha1').update(source).digest('hex') };
}

export const CHECK_TOKEN: Script = script(
  '1-rule.lua',
  '2-runs.lua',
  '3-key-prefix.lua',
  '4-serve.lua',
);
export const COUNT_KEYS: Script = script('count-keys.lua');
export const SWEEP: Script = script('sweep.lua');
