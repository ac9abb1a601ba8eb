/** The options of a directory. */
import type { Clock } from '../../base/clock.ts';
import { systemClock, systemRandom } from '../../base/node/system.ts';
import type { Random } from '../../base/random.ts';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import type { StoreTestOptions } from '../../storage/file/open-store.ts';
import { defaultQuotaBytes, parseQuota } from '../../storage/quota.ts';

export interface DirectoryOptions {
  /** Create a store if there is none. @default true */
  readonly create?: boolean | undefined;
  /** Accept FUSE and unknown file systems, which may be shared with other machines. @default false */
  readonly allowFuse?: boolean | undefined;
  /**
   * Bytes of data above which new lock requests and records are refused. 0 means the maximum, 16 GiB.
   * @default half of the machine's memory, at most 2 GiB
   */
  readonly quotaBytes?: number | undefined;
  /**
   * An owner that does not answer for this long is replaced. That happens sooner if it is stopped by a signal, or if
   * a session would be lost. @default 1,000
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
  /** For sessions and tokens. Ownership always uses the machine's clock. */
  readonly clock: Clock;
  readonly random: Random;
}

/** Leaves time for a takeover within one `tryAcquire`. */
const OWNER_TIMEOUT_MS = 1_000;
/** On a busy machine, a healthy process may pause for this long. */
const OWNER_TIMEOUT_MS_MIN = 100;

/** Errors: `invalid-argument`. */
export function parseOptions(options: DirectoryOptions & StoreTestOptions): DirectorySettings {
  const { clock = systemClock, random = systemRandom, quotaBytes = defaultQuotaBytes() } = options;
  const ownerTimeoutMs = parseDuration(options.ownerTimeout ?? OWNER_TIMEOUT_MS, 'ownerTimeout');
  if (ownerTimeoutMs < OWNER_TIMEOUT_MS_MIN) {
    throw invalidArgument(
      `ownerTimeout is ${ownerTimeoutMs} ms; it must be ${OWNER_TIMEOUT_MS_MIN} ms or more`,
    );
  }
  return { ...options, clock, random, ownerTimeoutMs, quotaBytes: parseQuota(quotaBytes) };
}
