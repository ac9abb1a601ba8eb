/**
 * One link to Redis, with a time limit for each call. Any fault ends it for good, because the primary may have changed.
 * A NAT or a load balancer can drop a link without notice, so a quiet link is pinged while it is needed, and ended otherwise.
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
 * After a caller gives up, Redis gets this long to answer before the connection is ended. A new connection is
 * expensive.
 */
const GRACE_MS = 250;
const PING_AFTER_MS = 3_000;
const IDLE_MS = 10_000;

export interface ConnectionOptions {
  readonly connector: Connector;
  readonly clock: Clock;
  readonly names: Names;
  /** Whether to keep the link while it has no calls. */
  isNeeded(): boolean;
}

export class RedisConnection {
  readonly #options: ConnectionOptions;
  readonly #ended = new AbortController();
  /** The calls that have no answer yet. */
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
   * Ends the connection if it was idle for too long, and returns whether it is open. The idle timer is not enough,
   * because a process that was frozen can make a call before its timers fire.
   */
  checkOpen(): boolean {
    if (this.#options.clock.now() >= this.#usedAtMs + IDLE_MS)
      this.end(new Error('the connection was idle'));
    return !this.ended.aborted;
  }

  /** Runs `callback` on the link, and connects first if necessary. A failure of `callback` ends the connection. */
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

  /** Ends the connection if `callback` fails or takes too long. Rejects as soon as the connection ends or `signal` aborts. */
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

  /** Makes sure that `#check` runs at `atMs` or earlier. All calls share one timer, so an answer does not cancel it. */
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
    if (dueMs <= nowMs) this.end(new Error('no answer came in time'));
    else if (dueMs < Infinity) this.#checkBy(dueMs);
    else if (this.checkOpen()) this.#keepAlive(nowMs);
  }

  #keepAlive(nowMs: number): void {
    const pingAtMs = this.#usedAtMs + PING_AFTER_MS;
    if (nowMs < pingAtMs) this.#checkBy(pingAtMs);
    // On a subscribed connection, ioredis accepts `ping` only in lower case.
    else if (this.#options.isNeeded()) this.use((link) => link.send(['ping'])).catch(() => {});
    else this.#checkBy(Math.min(nowMs + PING_AFTER_MS, this.#usedAtMs + IDLE_MS));
  }
}
