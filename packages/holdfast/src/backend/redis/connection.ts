/**
 * A single Redis connection with a timeout on every call. Any failure closes it permanently,
 * because the primary may have changed. NATs and load balancers can silently drop idle connections,
 * so we ping an idle connection while it's needed and close it otherwise.
 */
import { abortable, onAbort } from '../../base/abort.ts';
import type { Clock } from '../../base/clock.ts';
import { LinkedList } from '../../base/collections/linked-list.ts';
import { abortError } from '../../model/errors.ts';
import { toHoldfastError } from './faults.ts';
import type { Connector, Link } from './link.ts';
import type { Names } from './names.ts';

const RESPONSE_MS_MAX = 5_000;
/**
 * Reconnecting is expensive, so after a caller gives up, Redis gets this much extra time to respond
 * before we close the connection.
 */
const GRACE_MS = 250;
const PING_AFTER_MS = 3_000;
const IDLE_MS = 10_000;

export interface ConnectionOptions {
  readonly connector: Connector;
  readonly clock: Clock;
  readonly names: Names;
  /** Returns whether the connection must stay open even though it's idle. */
  isNeeded(): boolean;
}

export class RedisConnection {
  readonly #options: ConnectionOptions;
  readonly #ended = new AbortController();
  /** Calls that are waiting for a response. */
  readonly #calls = new LinkedList<{ dueMs: number; reject(error: unknown): void }>();
  #connecting: Promise<Link> | undefined;
  #link: Link | undefined;
  #usedAtMs: number;
  #checkAtMs = Infinity;
  #cancelTimer: (() => void) | undefined;

  constructor(options: ConnectionOptions) {
    this.#options = options;
    this.#usedAtMs = options.clock.now();
  }

  get ended(): AbortSignal {
    return this.#ended.signal;
  }

  /**
   * Closes the connection if it's been idle too long, and returns whether it's still open. The idle
   * timer isn't enough, because a process that was frozen can make a call before its timers fire.
   */
  checkOpen(): boolean {
    if (this.#options.clock.now() >= this.#usedAtMs + IDLE_MS)
      this.end(new Error('the connection was idle'));
    return !this.ended.aborted;
  }

  /** Runs `callback` on the link, connecting first if needed. A failure closes the connection. */
  async use<T>(callback: (link: Link) => Promise<T>, signal?: AbortSignal): Promise<T> {
    if (signal?.aborted) throw abortError(signal, 'rejected');
    let isSent = false;
    try {
      this.#connecting ??= this.#limit(this.#connect());
      this.#link ??= await abortable(this.#connecting, signal);
      const ready = this.#link.whenReady?.();
      if (ready) await abortable(ready, signal);
      this.ended.throwIfAborted();
      isSent = true;
      return await this.#limit(callback(this.#link), signal);
    } catch (error) {
      const cause = signal?.aborted ? abortError(signal, 'unknown') : error;
      throw toHoldfastError(cause, isSent, this.#options.names);
    }
  }

  end(reason: unknown): void {
    if (this.ended.aborted) return;
    this.#ended.abort(reason);
    this.#cancelTimer?.();
    this.#calls.drain(({ reject }) => reject(reason));
  }

  async #connect(): Promise<Link> {
    const { connector, names } = this.#options;
    const signal = this.ended;
    const link = await connector({ key: names.keys[0], signal, onEnd: (error) => this.end(error) });
    if (signal.aborted) link.close();
    else onAbort(signal, () => link.close());
    return link;
  }

  /**
   * Closes the connection if `promise` rejects or times out. The returned promise rejects as soon
   * as the connection closes or `signal` aborts.
   */
  #limit<T>(promise: Promise<T>, signal?: AbortSignal): Promise<T> {
    const { clock } = this.#options;
    return new Promise((resolve, reject) => {
      this.#usedAtMs = clock.now();
      const call = { dueMs: this.#usedAtMs + RESPONSE_MS_MAX, reject };
      const entry = this.#calls.add(call);
      this.#checkBy(this.#usedAtMs + PING_AFTER_MS);
      const giveUp = (): void => {
        call.dueMs = Math.min(call.dueMs, clock.now() + GRACE_MS);
        this.#checkBy(call.dueMs);
        reject(signal!.reason);
      };
      const forget = signal && onAbort(signal, giveUp);
      const finish = (value: T): void => {
        this.#calls.delete(entry);
        forget?.();
        resolve(value);
      };
      promise.then(finish, (error) => {
        this.end(error);
        forget?.();
        reject(error);
      });
      if (this.ended.aborted) reject(this.ended.reason);
    });
  }

  /**
   * Ensures that `#check` runs by `atMs`. All calls share one timer, so responses don't cancel it.
   */
  #checkBy(atMs: number): void {
    if (atMs >= this.#checkAtMs || this.ended.aborted) return;
    this.#cancelTimer?.();
    this.#checkAtMs = atMs;
    this.#cancelTimer = this.#options.clock.wakeAt(atMs, () => this.#check(), true);
  }

  #check(): void {
    this.#checkAtMs = Infinity;
    const nowMs = this.#options.clock.now();
    let dueMs = Infinity;
    for (let at = this.#calls.first; at; at = at.next) dueMs = Math.min(dueMs, at.value.dueMs);
    if (dueMs <= nowMs) this.end(new Error('timed out waiting for a response'));
    else if (dueMs < Infinity) this.#checkBy(dueMs);
    else if (this.checkOpen()) this.#keepAlive(nowMs);
  }

  #keepAlive(nowMs: number): void {
    const pingAtMs = this.#usedAtMs + PING_AFTER_MS;
    if (nowMs < pingAtMs) this.#checkBy(pingAtMs);
    // On a subscribed connection, ioredis only accepts `ping` in lowercase.
    else if (this.#options.isNeeded()) this.use((link) => link.send(['ping'])).catch(() => {});
    else this.#checkBy(Math.min(nowMs + PING_AFTER_MS, this.#usedAtMs + IDLE_MS));
  }
}
