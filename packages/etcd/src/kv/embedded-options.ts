/** Options and defaults shared by all embedded stores. */

import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Clock, Duration } from 'holdfast';
import type { Random } from 'holdfast/backend';
import { invalidArgument, parseDuration, systemClock, systemRandom } from 'holdfast/backend';
import { type OptionNames, parseQuota, VERSION } from 'holdfast/internal';
import type { LocalKvOptions } from './mvcc/local-kv.ts';

export interface EmbeddedOptions {
  readonly clock?: Clock | undefined;
  readonly random?: Random | undefined;
  /**
   * The most data to store, in bytes. The store compacts past revisions to stay under this limit.
   * If that's not enough, it rejects puts and lease grants until space is freed. 0 means the
   * maximum, 16 GiB.
   * @default 8 GiB for an in-memory store. For a file store, half of the machine's memory, up to 2
   * GiB.
   */
  readonly quotaBytes?: number | undefined;
  /** The number of revisions to keep. Older ones are compacted. 0 means no limit. @default 100,000 */
  readonly retainRevisions?: number | undefined;
  /** The bytes of past revisions to keep. 0 means no limit. @default an eighth of the quota, from 16 to 64 MiB */
  readonly retainBytes?: number | undefined;
  /** How often a quiet watch that asked for progress gets a notification. 0 means the default. @default 10 minutes */
  readonly progressInterval?: Duration | undefined;
  /** The largest request, counted in bytes of keys and values, up to 16 MiB. @default 1.5 MiB */
  readonly requestBytesMax?: number | undefined;
  /** The most operations in one transaction. @default 128 */
  readonly operationsMax?: number | undefined;
}

export const EMBEDDED_OPTIONS: OptionNames<EmbeddedOptions> = {
  clock: true,
  random: true,
  quotaBytes: 'number',
  retainRevisions: 'number',
  retainBytes: 'number',
  progressInterval: true,
  requestBytesMax: 'number',
  operationsMax: 'number',
};

const QUOTA_BYTES = 8 * 2 ** 30;
/** The changes of one request, including the former values, may be four times this size (`mvcc/write/change-limit.ts`). */
const REQUEST_BYTES_MAX = 16 * 2 ** 20;
const RETAIN_BYTES_MIN = 16 * 2 ** 20;
const RETAIN_BYTES_MAX = 64 * 2 ** 20;

/** The options of `LocalKv.open` apart from the store. */
export function embeddedOptions(
  options: EmbeddedOptions,
  keyBytesMax: number,
): Omit<LocalKvOptions, 'store' | 'term'> {
  const quotaBytes = parseQuota(options.quotaBytes ?? QUOTA_BYTES);
  const { requestBytesMax = 1.5 * 2 ** 20 } = options;
  if (!(requestBytesMax > 0 && requestBytesMax <= REQUEST_BYTES_MAX)) {
    throw invalidArgument(
      `requestBytesMax must be between 1 and ${REQUEST_BYTES_MAX}, but got ${requestBytesMax}.`,
    );
  }
  return {
    clock: options.clock ?? systemClock,
    random: options.random ?? systemRandom,
    yieldToEventLoop: () => nextTurn(),
    quotaBytes,
    retainRevisions: options.retainRevisions ?? 100_000,
    retainBytes: options.retainBytes ?? defaultRetainBytes(quotaBytes),
    progressIntervalMs: parseDuration(options.progressInterval ?? 0, 'progressInterval') || 600_000,
    leaseTtlMsMin: 100,
    limits: {
      keyBytesMax,
      requestBytesMax,
      operationsMax: options.operationsMax ?? 128,
    },
    version: VERSION,
  };
}

function defaultRetainBytes(quotaBytes: number): number {
  return Math.min(Math.max(quotaBytes / 8, RETAIN_BYTES_MIN), RETAIN_BYTES_MAX);
}
