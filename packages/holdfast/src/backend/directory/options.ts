/** Options for the directory backend. */
import type { Clock } from '../../base/clock.ts';
import { systemClock, systemRandom } from '../../base/node/system.ts';
import type { Random } from '../../base/random.ts';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import type { StoreTestOptions } from '../../storage/file/open-store.ts';
import { defaultQuotaBytes, parseQuota } from '../../storage/quota.ts';

export interface DirectoryOptions {
  /** Create the store if it doesn't exist. @default true */
  readonly create?: boolean | undefined;
  /** Accept FUSE and unknown file systems, which may be shared with other machines. @default false */
  readonly allowFuse?: boolean | undefined;
  /**
   * Maximum size of the data, in bytes. Above it, new lock requests and records are rejected. Use 0
   * for the largest supported quota, 16 GiB.
   * @default half of the machine's memory, at most 2 GiB
   */
  readonly quotaBytes?: number | undefined;
  /**
   * How long the process that owns the directory can be unresponsive before another process takes
   * over. The takeover happens sooner if the owner is stopped by a signal, or if waiting would let
   * a session expire.
   * @default 1,000
   */
  readonly ownerTimeout?: Duration | undefined;
  /** @internal */
  readonly clock?: Clock | undefined;
  /** @internal */
  readonly random?: Random | undefined;
}

export interface DirectorySettings extends DirectoryOptions, StoreTestOptions {
  readonly quotaBytes: number;
  readonly ownerTimeoutMs: number;
  /** The clock for sessions and tokens. Ownership always uses the system clock. */
  readonly clock: Clock;
  readonly random: Random;
}

/** Short enough for a takeover to finish within a single `tryAcquire`. */
const OWNER_TIMEOUT_MS = 1_000;
/** On a busy machine, a healthy process may pause for this long. */
const OWNER_TIMEOUT_MS_MIN = 100;

/** Applies defaults. Throws `invalid-argument` if an option is invalid. */
export function parseOptions(options: DirectoryOptions & StoreTestOptions): DirectorySettings {
  const { clock = systemClock, random = systemRandom, quotaBytes = defaultQuotaBytes() } = options;
  const ownerTimeoutMs = parseDuration(options.ownerTimeout ?? OWNER_TIMEOUT_MS, 'ownerTimeout');
  if (ownerTimeoutMs < OWNER_TIMEOUT_MS_MIN) {
    throw invalidArgument(
      `ownerTimeout must be at least ${OWNER_TIMEOUT_MS_MIN} ms, but got ${ownerTimeoutMs} ms.`,
    );
  }
  return { ...options, clock, random, ownerTimeoutMs, quotaBytes: parseQuota(quotaBytes) };
}
