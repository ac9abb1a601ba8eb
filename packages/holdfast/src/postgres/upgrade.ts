/** What a process does when it opens a schema: it compares the version with its own steps, and repeats a blocked upgrade. */
import { backoff } from '../base/backoff.ts';
import { systemClock, systemRandom } from '../base/node/system.ts';
import { HoldfastError } from '../model/errors.ts';
import { BUSY_ADVICE, type Schema, tooNewMessage, UPGRADE_MS_MAX } from './steps.ts';

const PAUSE_MS_MAX = 2_000;

interface Attempts {
  /** Finds the SQLSTATE in the error of a driver. */
  findState(cause: unknown): unknown;
  readonly signal?: AbortSignal | undefined;
}

/**
 * `version` is the result of `versionSql`. A missing schema is `older`. Errors: `unsupported` if the schema has a breaking
 * step that this process does not know.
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
 * Repeats an attempt that runs `stepsSql` while the tables are in use. The pauses follow the machine's clock, because the
 * other transactions do. Errors: `deadline-exceeded`, and those of the attempt.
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
        const text = `cannot upgrade the schema ${name}: ${BUSY_ADVICE}`;
        throw new HoldfastError('deadline-exceeded', text, { cause: error.cause });
      }
    }
    await backoff({ clock: systemClock, random: systemRandom }, failures, PAUSE_MS_MAX, signal);
  }
}
