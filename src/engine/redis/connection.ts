/**
 * A link for the script, and one for notifications once that is needed. After any fault both are given up, because the
 * primary may have changed.
 */
import { createHash } from 'node:crypto';
import { abortable, onAbort } from '../../base/abort.ts';
import type { Clock } from '../../base/clock.ts';
import { abortError, errorMessage, HoldfastError } from '../../model/errors.ts';
import { toHoldfastError } from './faults.ts';
import type { Connector, Link } from './link.ts';
import { SOURCES } from './lua/gen/sources.ts';

const SCRIPT = Object.values(SOURCES).join('\n');
const SHA = createHash('sha1').update(SCRIPT).digest('hex');
const ANSWER_MS_MAX = 5_000;
/** A call whose caller has given up gets this long, because a new connection is expensive. */
const GRACE_MS = 250;
const REPLICATION_MS_MAX = 500;
const IDLE_MS = 10_000;

export interface ConnectionOptions {
  readonly connector: Connector;
  readonly clock: Clock;
  readonly prefix: string;
  readonly channel: string;
  isListenerNeeded(): boolean;
  onNotification(text: string): void;
  /** Notifications may have been missed, and no more will come. */
  onDisconnect(): void;
}

export class Connection {
  readonly #options: ConnectionOptions;
  readonly #keys: readonly [string, string];
  readonly #ended = new AbortController();
  #link: Promise<Link> | undefined;
  #listening: Promise<void> | undefined;
  #isListening = false;
  #usedAtMs = 0;
  #cancelIdleTimer: (() => void) | undefined;

  constructor(options: ConnectionOptions) {
    this.#options = options;
    this.#keys = [`{${options.prefix}}:data`, `{${options.prefix}}:index`];
  }

  get hasEnded(): boolean {
    return this.#ended.signal.aborted;
  }

  /** Runs the script, and waits until so many replicas have its changes. */
  async run(request: string, replicas: number, signal?: AbortSignal): Promise<string> {
    if (signal?.aborted) throw abortError(signal, 'rejected');
    this.#link ??= this.#limit(this.#connect());
    let isSent = false;
    try {
      const link = await abortable(this.#link, signal);
      this.#ended.signal.throwIfAborted();
      isSent = true;
      const [reply, copies] = await this.#limit(this.#evaluate(link, request, replicas), signal);
      if (copies >= replicas) return reply;
      throw new HoldfastError(
        'unavailable',
        `only ${copies} of ${replicas} replicas of Redis have confirmed in time`,
      );
    } catch (error) {
      throw toHoldfastError(signal?.aborted ? abortError(signal, 'unknown') : error, isSent);
    }
  }

  listen(): Promise<void> {
    this.#listening ??= this.#subscribe();
    return this.#listening;
  }

  end(reason: unknown): void {
    if (this.hasEnded) return;
    this.#ended.abort(reason);
    this.#cancelIdleTimer?.();
    if (this.#isListening) this.#options.onDisconnect();
  }

  async #connect(): Promise<Link> {
    const { signal } = this.#ended;
    const link = await this.#options.connector({
      key: this.#keys[0],
      signal,
      onEnd: (error) => this.end(error),
    });
    if (signal.aborted) link.close();
    else onAbort(signal, () => link.close());
    return link;
  }

  async #subscribe(): Promise<void> {
    const { channel, onNotification } = this.#options;
    try {
      await this.#limit(this.#connect().then((link) => link.subscribe(channel, onNotification)));
      this.#ended.signal.throwIfAborted();
      this.#isListening = true;
    } catch (error) {
      throw toHoldfastError(error, false);
    }
  }

  async #evaluate(
    link: Link,
    request: string,
    replicas: number,
  ): Promise<[reply: string, copies: number]> {
    const reply = await link.send(['EVALSHA', SHA, '2', ...this.#keys, request]).catch((error) => {
      if (!errorMessage(error).startsWith('NOSCRIPT')) throw error;
      return link.send(['EVAL', SCRIPT, '2', ...this.#keys, request]);
    });
    const copies = replicas && (await link.send(['WAIT', `${replicas}`, `${REPLICATION_MS_MAX}`]));
    return [String(reply), Number(copies)];
  }

  /** Ends the connection if `work` fails or takes too long. Rejects as soon as the connection ends or `signal` aborts. */
  #limit<T>(work: Promise<T>, signal?: AbortSignal): Promise<T> {
    const { clock } = this.#options;
    const endAt = (atMs: number) =>
      clock.wakeAt(atMs, () => this.end(new Error('no answer came in time')), true);
    this.#usedAtMs = clock.now();
    if (!this.#cancelIdleTimer) this.#closeWhenIdle();
    const cleanups = [endAt(this.#usedAtMs + ANSWER_MS_MAX)];
    return new Promise((resolve, reject) => {
      const giveUp = (): void => {
        cleanups.push(endAt(clock.now() + GRACE_MS));
        reject(signal!.reason);
      };
      const fail = (error: unknown): void => {
        this.end(error);
        reject(error);
      };
      if (signal) cleanups.push(onAbort(signal, giveUp));
      void abortable(work, this.#ended.signal)
        .then(resolve, fail)
        .then(() => {
          for (const cleanUp of cleanups) cleanUp();
        });
    });
  }

  #closeWhenIdle(): void {
    const { clock, isListenerNeeded } = this.#options;
    const sinceMs = clock.now();
    const check = (): void => {
      if (this.#usedAtMs > sinceMs || (this.#isListening && isListenerNeeded()))
        this.#closeWhenIdle();
      else this.end(new Error('the connection was idle'));
    };
    this.#cancelIdleTimer = clock.wakeAt(sinceMs + IDLE_MS, check, true);
  }
}
