/**
 * A grant: the right to use a resource, with a token that the resource can check.
 *
 * `ensureHeld` is synchronous and reads the clock. Call it right before an effect. `signal` aborts before
 * the authority can grant the lock to another holder, unless the event loop is blocked. Then only
 * `ensureHeld`, the watchdog and the guard at the resource protect it.
 *
 * Most methods are bound, so a grant can be destructured: `({ token, signal, ensureHeld }) => …`.
 */

import { abortable, onAbort } from '../base/abort.ts';
import { type Bytes, text } from '../base/bytes.ts';
import { type Duration, parseDurationStrict } from '../model/duration.ts';
import { HoldfastError, invalidArgument, type LossReason, withOutcome } from '../model/errors.ts';
import { formatGrant, type GrantKind, type GrantRecord } from '../model/grant.ts';
import { leaseHex } from '../kv/model/lease.ts';
import { checkOptions, type OptionNames } from '../model/options.ts';
import type { SealedToken } from '../model/seal.ts';
import type { Token } from '../model/token.ts';
import type { Compare, Revision } from '../kv/model/transaction.ts';
import {
  CONFIRMATION_MS,
  Interruption,
  WAIT_OPTIONS,
  type WaitOptions,
  withTimeout,
} from './limits.ts';
import { detachClaim, endedError } from './recipes/line/detached.ts';
import { hasCreateRevision } from './recipes/line/line.ts';
import type { Holding } from './session/claim-monitor.ts';
import { SealCache, type SealOptions } from './seals.ts';
import type { Session } from './session/session.ts';

/** The argument of the constructor of `Grant`, which recipes create. */
export interface GrantInit {
  readonly kind: GrantKind;
  readonly name: string;
  /** Identifies the lock in `enclosingGrants`. */
  readonly lockPrefixes: readonly string[];
  readonly session: Session;
  readonly token: Token;
  readonly key: Bytes;
  readonly createRevision: Revision;
  /** The version of the key when the grant begins. @default 1 */
  readonly version?: number;
  /** Only for read-write locks. */
  readonly mode?: 'read' | 'write';
  /** Only for multi-locks: the keys of the other claims. The grant is lost if one of them is deleted. */
  readonly otherKeys?: readonly Bytes[] | undefined;
  /** Only for grants that were resumed: the version of the claim. */
  readonly generation?: number;
  /** Deletes the claim at the authority. Called again after a failure. */
  readonly deleteClaim: () => Promise<unknown>;
  /**
   * Ensures that no copy of the request that made the claim can make it again. Absent if the grant cannot be detached.
   */
  readonly closeAttempt?: (() => Promise<unknown>) | undefined;
  /**
   * Prevents later claims from reusing the key. Returns false if the claim was deleted and its key is already free for
   * reuse.
   */
  readonly reserveKey?: (() => boolean) | undefined;
  readonly delayLease?: Holding['delayLease'];
  readonly beforeRevoke?: Holding['beforeRevoke'];
}

export interface DetachOptions extends WaitOptions {
  /** For how long the lock stays taken if no process renews or resumes it. Default: the TTL of the session. */
  readonly ttl?: Duration | undefined;
}

const DETACH_OPTIONS: OptionNames<DetachOptions> = { ...WAIT_OPTIONS, ttl: true };
const NONE: readonly Bytes[] = [];
const ignore = (): void => {};

export class Grant implements AsyncDisposable {
  /** @internal */
  readonly kind: GrantKind;
  readonly name: string;
  /** Greater than all earlier tokens for this name. */
  readonly token: Token;
  /** @internal */
  readonly key: Bytes;
  /** @internal */
  readonly session: Session;
  readonly #init: GrantInit;
  readonly #holdings: Holding[];
  #endListeners: Set<() => void> | undefined;
  #within: Grant | undefined;
  #controller: AbortController | undefined;
  #ended: { readonly reason: LossReason; readonly message: string } | undefined;
  #error: HoldfastError | undefined;
  #releasing: Promise<void> | undefined;
  #isDetached = false;
  #sealCache: SealCache | undefined;

  /** @internal */
  constructor(init: GrantInit) {
    this.#init = init;
    this.kind = init.kind;
    this.name = init.name;
    this.token = init.token;
    this.key = init.key;
    this.session = init.session;
    const lose: Holding['lose'] = (reason, message) => this.#end(reason, message);
    const { createRevision, beforeRevoke, delayLease } = init;
    this.#holdings = [
      { key: init.key, createRevision, lose, beforeRevoke, delayLease, index: undefined },
    ];
    for (const key of init.otherKeys ?? NONE) {
      this.#holdings.push({ key, createRevision, lose, index: undefined });
    }
    for (const holding of this.#holdings) this.session.addHolding(holding);
  }

  /** Aborts when the grant ends, with a `grant-lost` error that contains the reason. */
  get signal(): AbortSignal {
    if (!this.#controller) {
      this.#controller = new AbortController();
      if (this.#ended) this.#controller.abort(this.#loss());
    }
    return this.#controller.signal;
  }

  /** The name of the lock for guards, including the namespace. A multi-lock has several. */
  get lock(): string | readonly string[] {
    return this.session.authority.namespace + this.name;
  }

  /** Only for resumed grants: guards use it to refuse earlier holders of the same grant. @internal */
  get generation(): number | undefined {
    return this.#init.generation;
  }

  /** @internal */
  get mode(): 'read' | 'write' | undefined {
    return this.#init.mode;
  }

  /** Identifies the authority, because guards cannot compare tokens of different authorities. @internal */
  get authorityName(): string | undefined {
    return this.session.authorityName;
  }

  /** @internal */
  get sessionId(): string {
    return leaseHex(this.session.id);
  }

  /** @internal */
  get holder(): string {
    return this.session.identity.holder;
  }

  /** Identifies the lock among the grants that enclose a call. @internal */
  get lockPrefixes(): readonly string[] {
    return this.#init.lockPrefixes;
  }

  /** Also aborts the signal of the grant when `signal` aborts. The grant stays held until it is released. @internal */
  abortWith(signal: AbortSignal | undefined): () => void {
    if (!signal) return () => {};
    const abort = (): void => {
      if (this.signal.aborted) return;
      this.#controller?.abort(signal.reason);
    };
    if (!signal.aborted) return onAbort(signal, abort);
    abort();
    return () => {};
  }

  /** Calls `listener` once, when the grant has ended. Returns a function that unsubscribes. @internal */
  onEnd(listener: () => void): () => void {
    if (this.#ended) {
      listener();
      return ignore;
    }
    this.#endListeners ??= new Set();
    this.#endListeners.add(listener);
    return () => this.#endListeners?.delete(listener);
  }

  /** The grant that encloses this one. @internal */
  get within(): Grant | undefined {
    return this.#within;
  }

  /** Ends this grant when `outer` ends. The lock stays taken until its release, because the work may still run. @internal */
  endWith(outer: Grant): void {
    this.#within = outer;
    const end = (): void =>
      this.#end(
        'outer-ended',
        `the enclosing grant of "${outer.name}" has ended (${outer.lossReason})`,
      );
    this.onEnd(outer.onEnd(end));
    // The end comes first, so that the signal has its reason.
    this.onEnd(onAbort(outer.signal, () => outer.held || end()));
    this.onEnd(this.abortWith(outer.signal));
  }

  /** Whether the lock outlives this grant. @internal */
  get isDetached(): boolean {
    return this.#isDetached;
  }

  /** Whether the grant is held. Reads the clock. */
  get held(): boolean {
    return !this.#ended && this.session.alive && this.#within?.held !== false && !this.#ended;
  }

  /** @internal */
  get lossReason(): LossReason | undefined {
    return this.held ? undefined : this.#ended?.reason;
  }

  /** Throws `grant-lost` if the grant is no longer held. Synchronous; reads the clock. */
  readonly ensureHeld = (): void => {
    if (!this.held) throw this.#loss();
  };

  /**
   * A comparison for transactions on the same authority. It is true while the grant exists. It stays true after
   * `detach` if the grant is a permit, or if this session has resumed it. Use `ownerships()` in these cases.
   * @internal
   */
  readonly ownership = (): Compare =>
    this.#canPassOn && this.kind !== 'semaphore' && this.#init.reserveKey?.() !== false
      ? this.#isOnLease()
      : hasCreateRevision(this.key, this.#init.createRevision);

  /** The comparisons that are true while the grant exists: at least one for each lock. @internal */
  ownerships(): readonly Compare[] {
    const { createRevision } = this.#init;
    const compares = this.#holdings.map(({ key }) => hasCreateRevision(key, createRevision));
    return this.#canPassOn ? [...compares, this.#wasNotPassedOn()] : compares;
  }

  get #canPassOn(): boolean {
    return this.#init.closeAttempt !== undefined;
  }

  /** A detached or resumed claim keeps its key and create revision, but moves to another lease. */
  #isOnLease(): Compare {
    return { key: this.key, target: 'lease', result: '=', value: this.session.id };
  }

  /** Each `detach` and `resume` raises the version of the claim. */
  #wasNotPassedOn(): Compare {
    const { generation, version = 1 } = this.#init;
    const value = generation ?? version;
    return { key: this.key, target: 'version', result: '=', value };
  }

  /**
   * Returns the token with a signature of the authority, for guards that require it. Only for locks and
   * elections. Call it before each use, because seals are short-lived; a valid one is cached. Errors:
   * `unsupported` if the authority is not a Holdfast server, `grant-lost`.
   */
  readonly sealedToken = async (options?: SealOptions): Promise<SealedToken> => {
    this.ensureHeld();
    if (this.generation !== undefined) {
      const text = `"${this.name}": a resumed grant cannot be sealed; release the lock and acquire it again`;
      throw new HoldfastError('unsupported', text);
    }
    this.#sealCache ??= new SealCache(this);
    const sealed = await this.#sealCache.get(options);
    this.ensureHeld();
    return sealed;
  };

  /**
   * Releases the grant. Resolves when the claim is deleted, or after 2 s without an answer. Then the session
   * continues with the release in the background, and the claim ends with the lease at the latest. Idempotent;
   * can be repeated after an error.
   */
  readonly release = (): Promise<void> => this.session.releaseTimeout.limit(this.#deleteClaim());

  /** Like `release`, but waits only a moment for the answer when `signal` aborts. @internal */
  async releaseUntil(signal: AbortSignal | undefined): Promise<void> {
    const answer = this.release();
    try {
      await abortable(answer, signal);
    } catch (error) {
      if (!signal?.aborted) throw error;
      await withTimeout(this.session.authority.clock, answer, CONFIRMATION_MS);
    }
  }

  /**
   * Ends this grant, but keeps the lock. Returns a text that a later process passes to `client.resume(text)`. Await all
   * work under the grant first. Errors: `unsupported` for elections, groups, several locks, and locks with
   * a lock-delay; `grant-lost`. After an error with an unknown outcome, the lock is released. Other
   * errors change nothing.
   */
  async detach(options: DetachOptions = {}): Promise<string> {
    const { session, name } = this;
    const { closeAttempt } = this.#init;
    checkOptions(options, DETACH_OPTIONS);
    const ttlMs =
      options.ttl === undefined ? session.ttlMs : parseDurationStrict(options.ttl, 'ttl');
    if (ttlMs === 0) throw invalidArgument('ttl: expected more than 0');
    this.ensureHeld();
    if (!closeAttempt) {
      const text = `"${name}": this kind of grant cannot be detached, only a simple lock, read-write lock or permit`;
      throw new HoldfastError('unsupported', text);
    }
    const grant = { ...this.toJSON(), key: text(this.key) };
    const call = new Interruption().limit(session.authority.clock, options);
    if (call.interrupted) call.dispose();
    call.throwIfInterrupted();
    // Fails the call when the session is lost or the client closes, because the claim ends with the session.
    call.interruptOn((fail) => session.onLoss(fail));
    // Once the grant has ended, the client could otherwise close the session as idle.
    session.activeCalls++;
    // The signal must abort before another process can use the lock.
    this.#end('released', 'the grant was detached');
    try {
      await call.race(closeAttempt());
      const detached = await detachClaim(session, grant, ttlMs, call);
      if (this.#releasing) throw endedError(grant);
      this.#releasing = Promise.resolve();
      this.#isDetached = true;
      return detached;
    } catch (error) {
      void this.#deleteClaim().catch(() => {});
      throw withOutcome(error, 'unknown');
    } finally {
      session.activeCalls--;
      call.dispose();
    }
  }

  toJSON(): GrantRecord {
    const { lock, kind, mode, name, token, authorityName, holder, held, generation } = this;
    return {
      lock,
      kind,
      mode,
      name,
      token,
      authorityName,
      holder,
      sessionId: this.sessionId,
      held,
      generation,
    };
  }

  /** Formats the grant for guards in other processes. The text fits into an HTTP header. */
  toString(): string {
    return formatGrant(this);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  /** Concurrent calls share one request. */
  #deleteClaim(): Promise<void> {
    this.#releasing ??= this.#release();
    return this.#releasing;
  }

  #release(): Promise<void> {
    // The signal must abort before the claim is deleted.
    this.#end(
      'released',
      'the grant was released; await all work that uses it before, and leave the release to `run` if you use that',
    );
    const { session } = this;
    if (!session.alive) {
      return session.lossReason === 'closed' ? session.close() : Promise.resolve();
    }
    return this.#init.deleteClaim().then(ignore, (error) => {
      // The lease has ended, and the claim with it.
      if (HoldfastError.is(error, 'session-lost')) return;
      this.#releasing = undefined;
      throw error;
    });
  }

  #end(reason: LossReason, message: string): void {
    // A session without holdings may be closed as idle, which would free the lock before its release.
    if (reason !== 'outer-ended') for (const one of this.#holdings) this.session.removeHolding(one);
    if (this.#ended) return;
    this.#ended = { reason, message };
    this.#controller?.abort(this.#loss());
    for (const listener of this.#endListeners ?? []) this.#notify(listener);
    // The session continues, so the remaining keys of the claim must be deleted.
    if (reason === 'broken') void this.#deleteClaim().catch(() => {});
  }

  /** Catches errors, so that the other grants of a lost session end as well. */
  #notify(listener: () => void): void {
    try {
      listener();
    } catch (error) {
      this.session.log('error', `a listener of the grant threw: ${error}`, { error });
    }
  }

  /** Created on demand, because each release ends a grant, and errors are expensive. */
  #loss(): HoldfastError {
    const { reason, message } = this.#ended!;
    this.#error ??= new HoldfastError(
      'grant-lost',
      `"${this.name}", token ${this.token}: ${message}`,
      { reason, token: this.token },
    );
    return this.#error;
  }
}

/** `console.log` shows the same as JSON. */
Object.defineProperty(Grant.prototype, Symbol.for('nodejs.util.inspect.custom'), {
  value: Grant.prototype.toJSON,
});
