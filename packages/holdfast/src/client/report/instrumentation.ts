/**
 * Reports lock activity as spans to a tracer and as events to an observer. It's only used if the
 * client has a tracer or an observer.
 */

import { isTransient } from '../../backend/contract.ts';
import type { Clock } from '../../base/clock.ts';
import type { Span, Tracer } from '../../base/tracer.ts';
import { type ErrorCode, HoldfastError, type LossReason } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';
import type { Renewal, Session } from '../session/session.ts';

/** @beta */
export type PrimitiveKind = 'lock' | 'read-write-lock' | 'semaphore' | 'multi-lock' | 'election';

/** @beta */
export interface PrimitiveEvent {
  readonly primitive: PrimitiveKind;
  /** The lock's name. Don't use it as a metric label, because its cardinality is unbounded. */
  readonly name: string;
}

/** @beta */
export interface AcquireResult extends PrimitiveEvent {
  /** `busy` means that `tryAcquire` found the lock taken. */
  readonly result: 'acquired' | 'busy' | ErrorCode;
  readonly waitMs: number;
  /** The fencing token, if the result is `acquired`. */
  readonly token?: Token;
}

/** @beta */
export interface HoldEnd extends PrimitiveEvent {
  /** The fencing token, or `undefined` for a PostgreSQL transaction lock. */
  readonly token: Token | undefined;
  /** Either `released` or the reason the lock was lost. */
  readonly reason: LossReason;
  readonly heldMs: number;
}

/** @beta */
export interface ScheduleEvent {
  /** The name of the schedule. */
  readonly schedule: string;
}

/** @beta */
export interface ScheduledRunStart extends ScheduleEvent {
  /** Anything above 1 is a takeover of an interrupted run. */
  readonly attempt: number;
  /** How long after its scheduled time the run started. */
  readonly lateMs: number;
}

/** @beta */
export interface ScheduledRunEnd extends ScheduleEvent {
  /** `interrupted` means that this replica lost the lock or couldn't record its result, so the attempt doesn't count. */
  readonly result: 'completed' | 'failed' | 'interrupted';
}

/** Hooks for collecting metrics. They must not block, and any errors they throw are ignored. */
export interface Observer {
  /** Called when the client starts acquiring a lock. @beta */
  onAcquireStart?(event: PrimitiveEvent): void;
  /** Called when acquiring a lock succeeds or fails. @beta */
  onAcquireEnd?(event: AcquireResult): void;
  /** Called when a lock is released or lost. @beta */
  onHoldEnd?(event: HoldEnd): void;
  /** Called for each held lock whenever its session is renewed. @beta */
  onRenewal?(event: PrimitiveEvent & Renewal): void;
  /** Called when `locks.schedule` registers a schedule. @beta */
  onSchedule?(event: ScheduleEvent): void;
  /** Called when this replica starts a scheduled run or takes one over. @beta */
  onScheduledRunStart?(event: ScheduledRunStart): void;
  /** Called when a scheduled run finishes on this replica. @beta */
  onScheduledRunEnd?(event: ScheduledRunEnd): void;
}

export interface InstrumentationOptions {
  readonly clock: Clock;
  /** The backend's name, which is recorded as a span attribute. */
  readonly backend: string;
  readonly tracer?: Tracer | undefined;
  readonly observer?: Observer | undefined;
}

/** The parts of a grant that instrumentation needs. */
interface ObservedGrant {
  readonly token: Token;
  readonly session: Session;
  readonly signal: AbortSignal;
  readonly lossReason: LossReason | undefined;
  onEnd(listener: () => void): void;
}

export class Instrumentation {
  readonly #options: InstrumentationOptions;
  readonly #holdSpans = new WeakMap<ObservedGrant, Span>();

  constructor(options: InstrumentationOptions) {
    this.#options = options;
  }

  /** Runs `acquire` in a span, reports its result, and then tracks the lock while it's held. */
  async acquire<G extends ObservedGrant | undefined>(
    event: PrimitiveEvent,
    acquire: () => Promise<G>,
  ): Promise<G> {
    const { clock, tracer, observer, backend } = this.#options;
    const attributes = { ...primitiveAttributes(event), 'holdfast.backend': backend };
    const span = tracer?.start('holdfast.acquire', { attributes });
    const sinceMs = clock.now();
    callHook(() => observer?.onAcquireStart?.(event));
    try {
      const grant = await (span && tracer ? tracer.within(span, acquire) : acquire());
      const waitMs = clock.now() - sinceMs;
      this.#reportAcquire(span, { ...event, waitMs, ...resultOf(grant) });
      if (grant) this.#observeHold(event, grant);
      return grant;
    } catch (error) {
      const result = HoldfastError.from(error).code;
      this.#reportAcquire(span, { ...event, waitMs: clock.now() - sinceMs, result }, error);
      throw error;
    }
  }

  /**
   * Runs the callback of a transaction lock and reports on it. An aborted `transaction.signal`
   * means that the transaction was stopped.
   */
  async holdInTransaction<T>(
    { name, waitMs }: Pick<AcquireResult, 'name' | 'waitMs'>,
    transaction: { readonly signal: AbortSignal },
    callback: () => Promise<T>,
  ): Promise<T> {
    const { clock, tracer, observer } = this.#options;
    const event = { primitive: 'lock', name } as const;
    const sinceMs = clock.now();
    callHook(() => observer?.onAcquireStart?.(event));
    this.#reportAcquire(undefined, { ...event, result: 'acquired', waitMs });
    const attributes = { ...primitiveAttributes(event), 'holdfast.wait_ms': waitMs };
    const span = tracer?.start('holdfast.hold', { attributes });
    try {
      return await (span && tracer ? tracer.within(span, callback) : callback());
    } finally {
      const isLost = isTransient(transaction.signal.reason);
      const reason = isLost ? 'unreachable' : 'released';
      span?.set({ 'holdfast.reason': reason });
      span?.end();
      const heldMs = clock.now() - sinceMs;
      callHook(() => observer?.onHoldEnd?.({ ...event, token: undefined, reason, heldMs }));
    }
  }

  /** Calls an observer hook, if the client has an observer. */
  notify(call: (observer: Observer) => void): void {
    const { observer } = this.#options;
    if (observer) callHook(() => call(observer));
  }

  /**
   * Runs `callback` inside the lock's `holdfast.hold` span, so that any spans it creates are nested
   * there.
   */
  runInHoldSpan<T>(grant: ObservedGrant, callback: () => T): T {
    const span = this.#holdSpans.get(grant);
    const { tracer } = this.#options;
    return span && tracer ? tracer.within(span, callback) : callback();
  }

  #reportAcquire(span: Span | undefined, event: AcquireResult, error?: unknown): void {
    const { result, waitMs, token } = event;
    span?.set({ 'holdfast.result': result, 'holdfast.wait_ms': waitMs, ...tokenAttributes(token) });
    if (error !== undefined) span?.fail(error);
    span?.end();
    callHook(() => this.#options.observer?.onAcquireEnd?.(event));
  }

  #observeHold(event: PrimitiveEvent, grant: ObservedGrant): void {
    const { clock, tracer, observer } = this.#options;
    const sinceMs = clock.now();
    const { token, session } = grant;
    const span = tracer?.start('holdfast.hold', {
      attributes: { ...primitiveAttributes(event), ...tokenAttributes(token) },
    });
    if (span) this.#holdSpans.set(grant, span);
    const unsubscribe = session.onRenewal((renewal) => {
      span?.event('holdfast.renew', {
        'holdfast.remaining_ms': renewal.leftMs,
        'holdfast.late': renewal.late,
      });
      callHook(() => observer?.onRenewal?.({ ...event, ...renewal }));
    });
    grant.onEnd(() => {
      unsubscribe();
      const reason = grant.lossReason ?? 'released';
      span?.set({ 'holdfast.reason': reason });
      if (reason !== 'released' && reason !== 'closed') span?.fail(grant.signal.reason);
      span?.end();
      const heldMs = clock.now() - sinceMs;
      callHook(() => observer?.onHoldEnd?.({ ...event, token, reason, heldMs }));
    });
  }
}

function primitiveAttributes({ primitive, name }: PrimitiveEvent): Record<string, string> {
  return { 'holdfast.resource': name, 'holdfast.primitive': primitive };
}

function tokenAttributes(token: Token | undefined): Record<string, Token> {
  return token === undefined ? {} : { 'holdfast.token': token };
}

function resultOf(grant: ObservedGrant | undefined): Pick<AcquireResult, 'result' | 'token'> {
  return grant ? { result: 'acquired', token: grant.token } : { result: 'busy' };
}

/**
 * Ignores errors, even from async hooks. A broken hook must not fail a successful acquire or crash
 * the process.
 */
function callHook(hook: () => void): void {
  const call = async (): Promise<void> => hook();
  call().catch(() => {});
}
