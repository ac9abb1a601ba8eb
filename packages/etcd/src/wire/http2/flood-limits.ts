/**
 * Rate limits for frames that are cheap to send but expensive to handle. Each method counts one
 * frame and returns a fault if the peer is over its limit, which closes the connection.
 */

import { TokenBucket } from '../../base/token-bucket.ts';
import { type Fault, floodError } from './errors.ts';
import type { Limits } from './limits.ts';

/** How many window updates are normal for each DATA frame that we send. */
const UPDATES_PER_FRAME = 10;
/** The reset of a stream that was open for this long is not part of a rapid-reset attack. */
const RAPID_RESET_MS = 1_000;
/** A last message, the end of the request, and a reset. */
const LATE_FRAMES_PER_STREAM = 3;

export class FloodLimits {
  now = 0;
  #workFrames = 0;
  readonly #resets: TokenBucket;
  readonly #pings: TokenBucket;
  readonly #settings: TokenBucket;
  readonly #empty: TokenBucket;
  readonly #updates: TokenBucket;
  readonly #useless: TokenBucket;

  constructor(limits: Limits) {
    this.#resets = new TokenBucket(limits.resets);
    this.#pings = new TokenBucket(limits.pings);
    this.#settings = new TokenBucket(limits.settings);
    this.#empty = new TokenBucket(limits.emptyFrames);
    this.#updates = new TokenBucket(limits.windowUpdates);
    this.#useless = new TokenBucket(limits.uselessFrames);
  }

  /**
   * A stream was reset. Streams that were open for long do not count, because the limit on
   * concurrent streams bounds their number.
   */
  reset(openedAtMs: number = this.now): Fault | undefined {
    if (this.now - openedAtMs >= RAPID_RESET_MS) return undefined;
    return this.#spend(this.#resets, 'too many streams reset');
  }

  /** A stream has ended without a reset. Each such stream earns the peer one more reset. */
  finished(): void {
    this.#resets.add(1);
  }

  /** A stream was closed. The peer may have sent its last frames before it knew that. */
  closed(): void {
    this.#useless.add(LATE_FRAMES_PER_STREAM);
  }

  settings(): Fault | undefined {
    return this.#spend(this.#settings, 'too many SETTINGS frames');
  }

  empty(): Fault | undefined {
    return this.#spend(this.#empty, 'too many empty frames');
  }

  /** A frame without any effect. */
  useless(reason: string): Fault | undefined {
    return this.#spend(this.#useless, reason);
  }

  /** Frames that we have sent allow further pings and window updates. */
  ping(workFrames: number): Fault | undefined {
    this.#earnFromWork(workFrames);
    return this.#spend(this.#pings, 'too_many_pings');
  }

  windowUpdate(workFrames: number): Fault | undefined {
    this.#earnFromWork(workFrames);
    return this.#spend(this.#updates, 'too many window updates');
  }

  #earnFromWork(workFrames: number): void {
    const work = workFrames - this.#workFrames;
    if (work === 0) return;
    this.#workFrames = workFrames;
    this.#pings.add(work);
    this.#updates.add(work * UPDATES_PER_FRAME);
  }

  #spend(budget: TokenBucket, reason: string): Fault | undefined {
    return budget.take(this.now) ? undefined : floodError(reason);
  }
}
