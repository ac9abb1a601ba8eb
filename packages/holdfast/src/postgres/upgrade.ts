/**
 * The client side of a schema upgrade: comparing the installed version with ours, and retrying an
 * upgrade that's blocked.
 */
import { backoff } from '../base/backoff.ts';
import { systemClock, systemRandom } from '../base/node/system.ts';
import { HoldfastError } from '../model/errors.ts';
import { BUSY_ADVICE, type Schema, tooNewMessage, UPGRADE_MS_MAX } from './steps.ts';

const PAUSE_MS_MAX = 2_000;

interface Attempts {
  /** Extracts the SQLSTATE from a driver's error. */
  findState(cause: unknown): unknown;
  readonly signal?: AbortSignal | undefined;
}

/**
 * Compares the installed `version` (the result of `versionSql`) with ours. A missing schema counts
 * as `older`. Throws `unsupported` if the schema has a breaking step that we don't know.
 */
export function compareVersion(
  { name, steps }: Schema,
  version: string | null | undefined,
): 'older' | 'same' | 'newer' {
  const [applied = 0, breaking = 0] = version?.match(/\d+/g)?.map(Number) ?? [];
  if (breaking > steps.length) throw new HoldfastError('unsupported', tooNewMessage(name));
  if (applied === steps.length) return 'same';
  return applied < steps.length ? 'older' : 'newer';
}

/**
 * Retries an attempt to run `stepsSql` while the tables are in use, and eventually throws
 * `deadline-exceeded`. Other errors are rethrown. The backoff uses the system clock, because the
 * blocking transactions run in real time.
 */
export async function retryWhileBusy<T>(
  { name }: Schema,
  attempt: () => Promise<T>,
  { findState, signal }: Attempts,
): Promise<T> {
  const endMs = systemClock.now() + UPGRADE_MS_MAX;
  for (let failures = 0; ; failures++) {
    try {
      return await attempt();
    } catch (error) {
      if (!HoldfastError.is(error) || findState(error.cause) !== '55P03') throw error;
      if (systemClock.now() > endMs) {
        const text = `Failed to upgrade the schema ${name} because ${BUSY_ADVICE}`;
        throw new HoldfastError('deadline-exceeded', text, { cause: error.cause });
      }
    }
    await backoff({ clock: systemClock, random: systemRandom }, failures, PAUSE_MS_MAX, signal);
  }
}
