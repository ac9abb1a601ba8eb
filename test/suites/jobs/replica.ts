/**
 * Emulates one process as a Holdfast instance with its own pool. A test case can freeze the process
 * and intercept its statements.
 */
import { vi } from 'vitest';
import type { Clock } from '../../../packages/holdfast/src/base/clock.ts';
import { realClock } from '../../../packages/holdfast/src/base/node/system.ts';
import type { HoldfastOptions } from '../../../packages/holdfast/src/index.ts';
import { HoldfastError } from '../../../packages/holdfast/src/index.ts';
import type { Statement } from '../../../packages/holdfast/src/jobs/store/statements.ts';
import { Tables } from '../../../packages/holdfast/src/jobs/store/tables.ts';
import type { DatabaseClient } from '../database/pair.ts';
import type { Guard } from '../database/scene.ts';

/**
 * Intercepts each batch of statements that's sent outside a transaction. `text` is the batch as
 * JSON, and `send` passes it on to the database.
 */
type Interceptor = (text: string, send: () => Promise<unknown>) => Promise<unknown>;

interface Timer {
  readonly atMs: number;
  fire(): void;
}

const replicas = new WeakMap<Clock, Replica>();

export function outage(): HoldfastError {
  return new HoldfastError('unavailable', 'the connection was lost', { outcome: 'unknown' });
}

/**
 * Routes all statements through their replica's interceptor. Returns a function that undoes this.
 */
export function interceptStatements(): () => void {
  const { send } = Tables.prototype;
  const spy = vi.spyOn(Tables.prototype, 'send').mockImplementation(function (
    this: Tables,
    statements: readonly Statement[],
    options,
  ) {
    const replica = replicas.get(this.host.clock)!;
    if (replica.tables !== this) replica.attach(this);
    return replica.intercept(JSON.stringify(statements), () =>
      send.call(this, statements, options),
    ) as never;
  });
  return () => spy.mockRestore();
}

export class Replica implements Clock {
  readonly client: DatabaseClient;
  readonly logs: string[] = [];
  /** The entries in `logs` that have the level `error`. */
  readonly errorLogs: string[] = [];
  /** The pending timers that would keep a real process alive. */
  readonly foregroundTimers = new Set<unknown>();
  holdfast!: Guard;
  tables!: Tables;
  intercept: Interceptor = (_, send) => send();
  /** How far the machine's clock is ahead. */
  readonly #skewMs: number;
  #frozenAtMs: number | undefined;
  #skippedMs = 0;
  readonly #timers = new Set<Timer>();
  readonly #lateTimers = new Set<Timer>();
  readonly #lateNotifications: (() => void)[] = [];

  constructor(client: DatabaseClient, skewMs: number) {
    this.client = client;
    this.#skewMs = skewMs;
    replicas.set(this, this);
  }

  async open(options: HoldfastOptions): Promise<void> {
    const record = (level: string, text: string) => {
      this.logs.push(text);
      if (level === 'error') this.errorLogs.push(text);
    };
    const log = typeof options.locks === 'object' ? undefined : record;
    this.holdfast = await this.client.guard({ ...options, log, clock: this });
  }

  /** Remembers the instance's tables, and intercepts its notifications so that `freeze` can hold them back. */
  attach(tables: Tables): void {
    this.tables = tables;
    const store = tables.host.requireStore();
    const connect = store.connect?.bind(store);
    if (!connect) return;
    store.connect = (signal, listener) =>
      connect(signal, listener && ((message) => this.#deliver(() => listener(message))));
  }

  /**
   * Stops the clock, and holds back timers and notifications until `thaw`. The process believes
   * that no time has passed, so it doesn't renew its lease or poll for jobs.
   */
  freeze(): void {
    this.#frozenAtMs = realClock.now();
  }

  /** Moves the monotonic clock forward, as if the process had been paused. No timers fire. */
  skipAhead(ms: number): void {
    this.#skippedMs += ms;
  }

  /** Moves the monotonic clock forward, and fires the timers that have come due. */
  advance(ms: number): void {
    this.skipAhead(ms);
    for (const timer of this.#timers) if (timer.atMs <= this.now()) timer.fire();
  }

  thaw(): void {
    this.#frozenAtMs = undefined;
    for (const timer of this.#lateTimers) timer.fire();
    for (const notify of this.#lateNotifications.splice(0)) notify();
  }

  /** Intercepts the next statements that match, and resolves when `act` has settled. */
  once(pattern: RegExp, act: (send: () => Promise<unknown>) => Promise<unknown>): Promise<void> {
    const before = this.intercept;
    return new Promise((resolve) => {
      this.intercept = (text, send) => {
        if (!pattern.test(text)) return before(text, send);
        this.intercept = before;
        return act(send).finally(resolve);
      };
    });
  }

  /**
   * Sends the next matching statements, but throws a connection error instead of their response.
   * `meanwhile` runs after they commit and before the error is thrown.
   */
  loseResponse(pattern: RegExp, meanwhile?: () => Promise<void>): Promise<void> {
    return this.once(pattern, (send) =>
      send()
        .then(meanwhile)
        .then(() => Promise.reject(outage())),
    );
  }

  /**
   * Throws a connection error instead of sending the next matching statements. They reach the
   * database late, right before the statements that match after them.
   */
  delayRequest(pattern: RegExp): Promise<void> {
    return new Promise((resolve) => {
      void this.once(pattern, (sendLate) => {
        resolve(this.once(pattern, (send) => sendLate().then(send)));
        return Promise.reject(outage());
      });
    });
  }

  /**
   * Fails all matching statements with a connection error, until you call the returned function.
   */
  failRequests(pattern = /./): () => void {
    const before = this.intercept;
    this.intercept = (text, send) =>
      pattern.test(text) ? Promise.reject(outage()) : before(text, send);
    return () => {
      this.intercept = before;
    };
  }

  now(): number {
    return (this.#frozenAtMs ?? realClock.now()) + this.#skippedMs;
  }

  wall(): number {
    return realClock.wall() + this.#skewMs;
  }

  uptime(): number {
    return realClock.uptime();
  }

  wakeAt(atMs: number, wake: () => void, background?: boolean): () => void {
    const cancel = () => {
      cancelRealTimer();
      for (const timers of [this.#timers, this.#lateTimers, this.foregroundTimers])
        timers.delete(timer);
    };
    const timer = {
      atMs,
      fire() {
        cancel();
        wake();
      },
    };
    const cancelRealTimer = realClock.wakeAt(
      atMs - this.#skippedMs,
      () => (this.#frozenAtMs ? this.#lateTimers.add(timer) : timer.fire()),
      background,
    );
    this.#timers.add(timer);
    if (!background) this.foregroundTimers.add(timer);
    return cancel;
  }

  #deliver(notify: () => void): void {
    if (this.#frozenAtMs) this.#lateNotifications.push(notify);
    else notify();
  }
}
