/**
 * Loads the guard's scripts from `lua/`. Redis doesn't run other commands during a script. Lua
 * compares tokens exactly but formats numbers with only 14 digits, so the scripts store and return
 * tokens as the strings they received.
 *
 * Each high-water mark is a hash with the fields of `Mark`. The guard also has two keys of its own:
 * a hash with `backendId` and `floor`, and a sorted set that records when each prunable mark was
 * last used.
 */

import { createHash } from 'node:crypto';
import { SOURCES } from './lua/gen/sources.ts';

export const SWEPT_MARKS_MAX = 100;

/** The status code that starts a `CHECK_TOKEN` response. */
export const RESPONSE = {
  /** The token was rejected. Next come the mark's position (starting at 1) and the mark as JSON. */
  rejected: 0,
  /** The token was accepted. The rest of the response is the replies to the user's commands. */
  accepted: 1,
  /** The grant is from the wrong backend. The next value is the pinned backend ID. */
  otherBackend: 2,
  /** The request is a duplicate of one that Redis has already run. There are no more values. */
  repeated: 3,
  /** One of the user's commands failed. Next come its position (starting at 1) and its error. */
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
