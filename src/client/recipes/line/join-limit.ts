/**
 * Limits, per session and line, the concurrent requests that make the authority sort the line, such as joins. Too many
 * would delay the renewals of all clients until their sessions are lost.
 *
 * The cost of a request depends on the number of keys below the name. So the limit begins low, rises with each
 * fast answer, and falls with each slow one.
 */
import type { Clock } from '../../../base/clock.ts';
import { ConcurrencyLimit } from '../../../model/concurrency-limit.ts';
import type { Interruption } from '../../limits.ts';
import type { Session } from '../../session/session.ts';

/** More than one, so that a lost request does not stop a busy line. */
const JOINS_MIN = 2;
export const JOINS_INITIAL = 4;
export const JOINS_MAX = 32;
/** An answer is slow if it takes longer than this part of the session's TTL. */
const SLOW_SHARE = 1 / 20;
/** The number of lines whose limits a session remembers. */
const LINES_MAX = 1_000;
const LIMITS = new WeakMap<Session, Map<string, JoinLimit>>();

export class JoinLimit {
  readonly #limit = new ConcurrencyLimit(JOINS_INITIAL);
  readonly #clock: Clock;
  readonly #slowMs: number;
  /** Whether the last claim found the line empty. */
  #wasEmpty = true;

  constructor({ authority, ttlMs }: Session) {
    this.#clock = authority.clock;
    this.#slowMs = ttlMs * SLOW_SHARE;
  }

  /**
   * Like `run`, for the requests with which a claim joins the line. If the line is probably empty, `send` may first try
   * a shorter request. Later claims then wait until `send` has finished, because they could overtake its second
   * request. If the short request is lost, they also wait until the session has sent it again.
   */
  async join<T extends { readonly isFirst: boolean } | undefined>(
    send: (isProbablyEmpty: boolean) => Promise<T>,
    interruption: Interruption | undefined,
  ): Promise<T> {
    const limit = this.#limit;
    const isAlone = this.#wasEmpty && limit.isIdle;
    const { max } = limit;
    if (isAlone) {
      limit.max = 1;
      void limit.enter();
    }
    try {
      const place = await (isAlone ? send(true) : this.run(() => send(false), interruption));
      this.#wasEmpty = place?.isFirst === true;
      return place;
    } finally {
      if (isAlone) {
        limit.max = max;
        limit.leave();
      }
    }
  }

  async run<T>(send: () => Promise<T>, interruption: Interruption | undefined): Promise<T> {
    const limit = this.#limit;
    const place = limit.enter(interruption?.onInterrupt);
    if (place) await place;
    const sentAtMs = this.#clock.now();
    try {
      return await send();
    } finally {
      const isSlow = this.#clock.now() - sentAtMs > this.#slowMs;
      if (isSlow) limit.max = Math.max(limit.max - 1, JOINS_MIN);
      // Raises the limit only if this request had to wait, because a limit that was not reached is untested.
      else if (place) limit.max = Math.min(limit.max + 1, JOINS_MAX);
      limit.leave();
    }
  }
}

export function joinLimitOf(session: Session, lockPrefix: string): JoinLimit {
  const limits = LIMITS.get(session) ?? new Map<string, JoinLimit>();
  const limit = limits.get(lockPrefix) ?? new JoinLimit(session);
  if (limits.size >= LINES_MAX) limits.clear();
  LIMITS.set(session, limits.set(lockPrefix, limit));
  return limit;
}
