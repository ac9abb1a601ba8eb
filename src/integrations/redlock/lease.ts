/**
 * One claim in a session of its own. The session is renewed only while the claim waits. Then it gets the duration as
 * its TTL, so the lock expires even if the process lives on.
 */
import { abortable, linkAbort } from '../../base/abort.ts';
import { abortAfter, type Clock, sleep, waitAtMost } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import { ANSWER_MS_MAX, type Requests } from '../../client/session/requests.ts';
import type {
  Batch,
  Engine,
  Identity,
  Notice,
  OpenedSession,
  Operation,
  Result,
} from '../../engine/contract.ts';
import type { Extend } from '../../engine/redis/database.ts';
import type { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { GrantData } from '../../model/grant.ts';
import type { Token } from '../../model/token.ts';
import { ResourceLockedError } from './errors.ts';
import type { ChangeKeys } from './keys.ts';

/** A waiter that has crashed delays its queue for at most this time. */
const WAITING_TTL_MS = 3_000;
/** Redis rounds the times of expiry. */
const ROUNDING_MS = 2;
const CLEAN_UP_MS = 1_000;
const CLAIM_ID = 1;

export interface LeaseContext {
  readonly engine: Engine;
  readonly requests: Requests;
  readonly clock: Clock;
  readonly identity: Identity;
  /** For the calls that have neither their lock nor a place in a queue. */
  readonly joining: ConcurrencyLimit;
}

export interface Term {
  readonly durationMs: number;
  readonly driftFactor: number;
}

interface LeaseRequest extends Term {
  readonly names: readonly string[];
  /** When the wait for other holders ends. */
  readonly untilMs: number;
  /** Only during a change-over. */
  readonly changeKeys: ChangeKeys | undefined;
  readonly drawDelayMs: () => number;
}

export class Lease {
  token: Token = 0;
  readonly #context: LeaseContext;
  readonly #session: OpenedSession;
  readonly #request: LeaseRequest;
  readonly #lost = new AbortController();
  readonly #queued = deferred<void>();
  #deadlineMs = Infinity;
  #cancelDeadline = (): void => {};
  #batches = 0;
  #isReleased = false;
  /** The last extension. It never rejects. */
  #extending: Promise<unknown> = Promise.resolve();

  static async acquire(
    context: LeaseContext,
    request: LeaseRequest,
    signal: AbortSignal,
  ): Promise<Lease> {
    const { engine, requests, clock, joining, identity: by } = context;
    const terms = { ttlMs: WAITING_TTL_MS, life: 'ttl', by, namespace: '' } as const;
    for (;;) {
      let lease: Lease | undefined;
      const join = async () => {
        lease = new Lease(
          context,
          await requests.retry((limit) => engine.open(terms, limit), signal),
          request,
        );
        const taking = lease.#take(signal);
        await Promise.race([taking, lease.#queued.promise]);
        return { taking };
      };
      try {
        // The keys come first. Waiters in our queue would pass them on at once, and starve processes with redlock.
        await takeKeys(clock, request, signal);
        const { taking } = await joining.run(join, signal);
        await taking;
        return lease!;
      } catch (error) {
        if (lease) await lease.#cleanUp();
        else request.changeKeys?.('release').catch(() => {});
        // The place in the queue ends with the session, so join again.
        if (!HoldfastError.is(error, 'session-lost')) throw signal.reason ?? error;
      }
    }
  }

  private constructor(context: LeaseContext, session: OpenedSession, request: LeaseRequest) {
    this.#context = context;
    this.#session = session;
    this.#request = request;
  }

  /** Aborts at the deadline at the latest. */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  get remainingMs(): number {
    return this.signal.aborted ? 0 : Math.max(this.#deadlineMs - this.#context.clock.now(), 0);
  }

  get grant(): GrantData {
    const { names } = this.#request;
    return {
      lock: names.length === 1 ? names[0]! : names,
      token: this.token,
      authorityName: this.#session.authority,
      sessionId: this.#session.id,
      holder: this.#context.identity.holder,
      held: this.remainingMs > 0,
    };
  }

  ensureHeld(): void {
    if (this.remainingMs === 0) throw this.#lose('the lock has expired');
  }

  /** Tries until the deadline. Any failure loses the lock. */
  extend(term: Term): Promise<void> {
    const extending = this.#extending.then(() => this.#extend(term));
    this.#extending = extending.catch((error) => this.#lose(error.message));
    return extending;
  }

  /** Throws if the lock was lost before. */
  async release(signal: AbortSignal): Promise<void> {
    if (this.#isReleased) throw this.#lockedError('was released before');
    this.#isReleased = true;
    try {
      await abortable(this.#extending, signal);
      this.ensureHeld();
      this.#lose('the lock was released');
      // The keys go first, so that the next in the queue finds them free.
      const hadKeys = await this.#changeKeys(signal, 'release');
      // Only the result of an extension tells whether the claim was still held.
      const { type } = await this.#apply(
        signal,
        { type: 'extend', ttlMs: WAITING_TTL_MS },
        { type: 'release', id: CLAIM_ID },
      );
      if (!hadKeys || type !== 'done') throw this.#lockedError('was lost before its release');
    } catch (error) {
      await this.#cleanUp();
      throw error;
    }
    void this.#endSession();
  }

  async #take(limit: AbortSignal): Promise<void> {
    const { controller, signal, unlink } = linkAbort(limit);
    this.#renewUntil(signal).catch((error) => controller.abort(error));
    try {
      await this.#claim(signal);
      // Again, because they may have expired in the queue.
      const sentMs = await takeKeys(this.#context.clock, this.#request, signal);
      const { type } = await this.#apply(signal, {
        type: 'extend',
        ttlMs: this.#request.durationMs,
      });
      if (type !== 'done') throw this.#lockedError('was broken');
      this.#setDeadline(deadlineOf(sentMs, this.#request));
      this.ensureHeld();
    } finally {
      unlink();
      controller.abort('the wait is over');
    }
  }

  async #renewUntil(signal: AbortSignal): Promise<never> {
    const { engine, requests, clock } = this.#context;
    for (;;) {
      await sleep(clock, WAITING_TTL_MS / 3, signal);
      await requests.retry((limit) => engine.renew(this.#session.id, limit), signal);
    }
  }

  async #claim(signal: AbortSignal): Promise<void> {
    const { clock } = this.#context;
    const { names, untilMs } = this.#request;
    const awaited = new Set(names);
    const turn = deferred<void>();
    // A claim that has ended also stops waiting. Its extension then fails.
    const onNotices = (notices: readonly Notice[]): void => {
      for (const { name } of notices) awaited.delete(name);
      if (awaited.size === 0) turn.resolve();
    };
    const wait = clock.now() < untilMs;
    // The stream begins first, because a notice may overtake the result.
    const following = wait ? this.#follow(onNotices, signal) : undefined;
    following?.catch(() => {});
    const claim = { type: 'claim', id: CLAIM_ID, names, mode: 'exclusive', wait } as const;
    const result = await this.#apply(signal, claim);
    if (result.type !== 'claimed') throw this.#lockedError('is taken');
    this.token = result.token;
    onNotices(result.notices);
    if (awaited.size === 0) return;
    this.#queued.resolve();
    await waitAtMost(clock, untilMs - clock.now(), Promise.race([turn.promise, following]));
    if (awaited.size === 0) return;
    // A try throws if the reason is the pause after a loss, which callers must not take for another holder.
    await this.#apply(signal, { ...claim, id: CLAIM_ID + 1, wait: false });
    throw this.#lockedError('was not free in time');
  }

  async #follow(
    onNotices: (notices: readonly Notice[]) => void,
    signal: AbortSignal,
  ): Promise<void> {
    const { engine, requests } = this.#context;
    const open = (limit: AbortSignal) => engine.notices(this.#session.id, limit);
    for await (const notices of requests.follow(open, signal, { hasFirstItem: false }))
      onNotices(notices);
  }

  async #extend(term: Term): Promise<void> {
    this.ensureHeld();
    const deadlineMs = deadlineOf(this.#context.clock.now(), term);
    // A shorter duration may take effect although its answer is lost.
    if (deadlineMs < this.#deadlineMs) this.#setDeadline(deadlineMs);
    const [{ type }, hasKeys] = await Promise.all([
      this.#apply(this.signal, { type: 'extend', ttlMs: term.durationMs }),
      this.#changeKeys(this.signal, 'extend', term.durationMs),
    ]);
    if (type !== 'done' || !hasKeys) throw this.#lose('the lock was broken, or Redis has lost it');
    this.ensureHeld();
    this.#setDeadline(deadlineMs);
  }

  /** Returns the result of the first operation. */
  async #apply(signal: AbortSignal, ...operations: (Operation | Extend)[]): Promise<Result> {
    const { engine, requests } = this.#context;
    // The contract does not know `extend`, and the engine passes it on to its script.
    const batch = { session: this.#session.id, number: ++this.#batches, operations } as Batch;
    const [result] = await requests.retry(
      (limit) => engine.apply(batch, limit),
      signal,
      this.#session,
    );
    if (result?.type === 'refused') throw new HoldfastError(result.code, result.message);
    return result!;
  }

  async #changeKeys(signal: AbortSignal, ...change: Parameters<ChangeKeys>): Promise<boolean> {
    const { changeKeys } = this.#request;
    return !changeKeys || (await abortable(changeKeys(...change), signal));
  }

  /** Also undoes requests with an unknown outcome. If it fails, the keys and the session expire. */
  async #cleanUp(): Promise<void> {
    this.#lose('the lock was released');
    const steps = [this.#request.changeKeys?.('release'), this.#endSession()];
    await waitAtMost(this.#context.clock, CLEAN_UP_MS, Promise.allSettled(steps));
  }

  async #endSession(): Promise<void> {
    const { engine, requests, clock } = this.#context;
    const { signal, unlink } = abortAfter(clock, ANSWER_MS_MAX, 'no answer');
    await requests
      .retry((limit) => engine.end(this.#session.id, limit), signal)
      .then(unlink, unlink);
  }

  #setDeadline(atMs: number): void {
    this.#deadlineMs = atMs;
    this.#cancelDeadline();
    this.#cancelDeadline = this.#context.clock.wakeAt(atMs, () =>
      this.#lose('the lock has expired'),
    );
  }

  /** Returns the error of the first loss. */
  #lose(why: string): HoldfastError {
    const { token } = this;
    this.#cancelDeadline();
    this.#lost.abort(
      new HoldfastError('grant-lost', `"${this.#request.names}": ${why}`, { token }),
    );
    return this.signal.reason;
  }

  #lockedError(problem: string): ResourceLockedError {
    return new ResourceLockedError(`"${this.#request.names}" ${problem}`);
  }
}

/** Returns the time at which the successful request was sent. */
async function takeKeys(clock: Clock, request: LeaseRequest, signal: AbortSignal): Promise<number> {
  const { names, durationMs, untilMs, changeKeys, drawDelayMs } = request;
  for (;;) {
    const sentMs = clock.now();
    if (!changeKeys || (await abortable(changeKeys('take', durationMs), signal))) return sentMs;
    if (clock.now() >= untilMs) throw new ResourceLockedError(`"${names}" is taken`);
    await sleep(clock, Math.min(drawDelayMs(), untilMs - clock.now()), signal);
  }
}

function deadlineOf(sentMs: number, { durationMs, driftFactor }: Term): number {
  return sentMs + durationMs * (1 - driftFactor) - ROUNDING_MS;
}
