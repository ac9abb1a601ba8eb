/**
 * A fair lock: first come, first served. One transaction acquires a free lock, and one releases it.
 *
 * Each acquire is a separate claim, so tasks of one process and one session exclude each other as well.
 */

import { type Duration, parseDurationStrict } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import type { LeaseId } from '../../kv/model/transaction.ts';
import { ANSWER_MS_MAX } from './authority/authority.ts';
import { linePrefix } from '../../engine/etcd/keys.ts';
import { type ClientContext, withSession, withWaitOptions } from '../context.ts';
import type { Interruption, WaitOptions } from '../limits.ts';
import { Grant } from '../grant.ts';
import type { RecipeEvent } from '../instrumentation.ts';
import {
  type ForceReleaseOptions,
  forceRelease,
  inspectLine,
  type LineReport,
} from './line/inspect.ts';
import { type Line, lineOf } from './line/line.ts';
import {
  type AcquireOptions,
  LockClaim,
  sessionRetry,
  type TryOptions,
  withAcquireLimits,
} from '../acquire.ts';
import { Lockable, NO_OPTIONS, type TtlOptions } from './lockable.ts';
import type { Session } from '../session/session.ts';

export interface LockOptions extends TtlOptions {
  /**
   * After a holder is lost without a release, the lock stays taken for this time. For resources that cannot
   * check tokens. A release has no delay; closing the client without a release has.
   */
  readonly lockDelay?: Duration | undefined;
}

const LOCK_OPTIONS: OptionNames<LockOptions> = { ttl: true, lockDelay: true };

export class Lock extends Lockable<Grant> {
  readonly name: string;
  readonly #context: ClientContext;
  readonly #delayMs: number;

  /** @internal */
  constructor(name: string, context: ClientContext, options: LockOptions = {}) {
    checkOptions(options, LOCK_OPTIONS);
    super(context, options);
    this.name = name;
    this.#context = context;
    this.#delayMs = parseDurationStrict(options.lockDelay ?? 0, 'lockDelay');
  }

  /**
   * Takes the lock for a time such as `'1h'`, even if the process ends earlier. Returns false if the lock is not free.
   * For work that may run at most once in this time. After an error the lock is released. Errors: `unsupported` if the
   * lock has a lock-delay.
   */
  async cooldown(time: string, options: TryOptions = {}): Promise<boolean> {
    // Requires a unit: a cooldown often lasts minutes or hours, so even a large number may be meant as seconds.
    const ttlMs = parseDurationStrict(time, 'cooldown', Number.POSITIVE_INFINITY);
    if (ttlMs === 0) throw invalidArgument('cooldown: expected more than 0');
    if (this.#delayMs > 0) {
      const message = `"${this.name}": call \`cooldown\` on a lock without the option \`lockDelay\``;
      throw new HoldfastError('unsupported', message);
    }
    const grant = await this.tryAcquire(options);
    if (!grant) return false;
    // This takes several requests, so it has more time than `tryAcquire`.
    const limits = { signal: options.signal, wait: ANSWER_MS_MAX };
    try {
      await withWaitOptions(this.#context, {}, () =>
        grant.detach({ ttl: `${ttlMs}ms`, ...limits }),
      );
    } catch (error) {
      // Some errors of `detach` leave the grant held, and the caller cannot release it.
      if (grant.held) void grant.release().catch(() => {});
      // A very short time may be over before the authority has stored it.
      if (!HoldfastError.is(error, 'lease-not-found')) throw error;
    }
    return true;
  }

  /** Returns the holder and the waiters, in order. */
  inspect(options?: WaitOptions): Promise<LineReport> {
    return inspectLine(this.#context, this.#prefix, options);
  }

  /**
   * Takes the lock from its holder, whose signal aborts with `broken`. Returns false if there is no holder.
   */
  forceRelease(breaking: ForceReleaseOptions): Promise<boolean> {
    return forceRelease(this.#context, this.#prefix, breaking);
  }

  /** @internal */
  protected get event(): RecipeEvent {
    return { recipe: 'lock', name: this.name };
  }

  get #prefix(): Uint8Array {
    return linePrefix(this.#context.authority.namespace, this.name);
  }

  /** @internal */
  protected take(options: AcquireOptions, mayWait: boolean): Promise<Grant | undefined> {
    const context = this.#context;
    const take = (interruption?: Interruption): Promise<Grant | undefined> =>
      withSession(context, sessionRetry(options), interruption, (session) =>
        this.#acquireOn(session, options, mayWait, interruption),
      );
    // Calls without options need no interruption. They end with their session, and so with the client.
    if (mayWait && options === NO_OPTIONS) return take();
    return withAcquireLimits(context, options, mayWait, take);
  }

  /** Not `async`, because it would add two promises to every acquire. */
  #acquireOn(
    session: Session,
    options: AcquireOptions,
    mayWait: boolean,
    interruption: Interruption | undefined,
  ): Promise<Grant | undefined> {
    const line = lineOfLock(session, this.name);
    const take = (delayLease?: LeaseId): Promise<Grant | undefined> => {
      const target = { kind: 'lock', name: this.name, delayLease, within: options.within } as const;
      const claim = new LockClaim(target, [line], mayWait, options.onWait);
      return claim
        .take(interruption)
        .then((init) => init && new Grant(delayLease ? { ...init, delayLease } : init));
    };
    return this.#delayMs > 0 ? this.#takeWithDelay(session, interruption, take) : take();
  }

  async #takeWithDelay(
    session: Session,
    interruption: Interruption | undefined,
    take: (delayLease: LeaseId) => Promise<Grant | undefined>,
  ): Promise<Grant | undefined> {
    const findDelayLease = (): Promise<LeaseId> => {
      const opening = session.delayLease(this.#delayMs);
      return interruption ? interruption.race(opening) : opening;
    };
    for (;;) {
      const delayLease = await findDelayLease();
      try {
        return await take(delayLease);
      } catch (error) {
        if (!HoldfastError.is(error, 'lease-not-found')) throw error;
        // If the lease of the lock-delay was revoked, the session has noticed it and grants another one.
        if ((await findDelayLease()) === delayLease) throw error;
      }
    }
  }
}

/** The number of cached lines for each session. */
const LINES_MAX = 1_000;
const LINES = new WeakMap<Session, Map<string, Line>>();

function lineOfLock(session: Session, name: string): Line {
  let lines = LINES.get(session);
  if (!lines) {
    lines = new Map();
    LINES.set(session, lines);
  }
  let line = lines.get(name);
  if (!line) {
    line = lineOf(session, linePrefix(session.authority.namespace, name));
    if (lines.size >= LINES_MAX) lines.clear();
    lines.set(name, line);
  }
  return line;
}
