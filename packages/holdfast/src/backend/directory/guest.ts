/**
 * A guest is a process that uses a directory through the owner's socket. It also detects when the
 * owner stops responding.
 */

import { connect, type Socket } from 'node:net';
import { abortable } from '../../base/abort.ts';
import { sleep } from '../../base/clock.ts';
import { socketAddress } from '../../base/node/local-socket.ts';
import { backgroundClock } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import { type Owner, ownerText } from '../../storage/file/owner.ts';
import type { SessionId } from '../contract.ts';
import { startHeartbeat } from './heartbeat.ts';
import { isStopped, processorWaitMs } from './owner-process.ts';
import {
  type Argument,
  type Calls,
  type Item,
  type Membership,
  type OwnerResponse,
  type Request,
  receive,
  type Streams,
  send,
  type Value,
} from './protocol.ts';

export interface GuestOptions {
  readonly ownerTimeoutMs: number;
  /**
   * How many renewals are awaiting a response, per session. The backend maintains the counts, and
   * they're reset for each new owner.
   */
  readonly renewals: Map<SessionId, number>;
}

/**
 * How many pending renewals make a takeover urgent. A client renews after a third of its TTL and
 * retries every tenth, so at the third attempt, almost half of the TTL is still left for a
 * takeover. We count renewals instead of using `ttlMs`, because `ttlMs` includes any lock delay.
 */
const URGENT_RENEWALS = 3;
/**
 * Allows extra time for an owner's first response, because the owner blocks on disk syncs while
 * opening the store. Otherwise, owners on a slow disk could keep replacing each other forever.
 */
const FIRST_RESPONSE_FACTOR = 5;
/**
 * Only monitor the owner once a call is this late. Constant heartbeats from hundreds of guests
 * would starve it.
 */
const LATE_MS = 50;
const PING_EVERY_MS = 1_000;

export class Guest implements Membership {
  readonly role = 'guest';
  unresponsiveSocket: string | undefined;
  readonly #socket: Socket;
  readonly #owner: Owner;
  readonly #lost = new AbortController();
  readonly #pending = new Map<number, PromiseWithResolvers<unknown>>();
  readonly #options: GuestOptions;
  #lastId = 0;
  #openCalls = 0;
  #hasResponded = false;
  #stopWatching = (): void => {};

  /** Connects to the owner. You can make calls immediately, and they fail if connecting fails. */
  static connect(path: string, owner: Owner, options: GuestOptions): Guest {
    const address = socketAddress(path, owner.socket);
    const guest = new Guest(
      connect(address.path).unref().once('close', address.release),
      owner,
      options,
    );
    guest.#listen();
    options.renewals.clear();
    void guest.#pingForStreams();
    return guest;
  }

  private constructor(socket: Socket, owner: Owner, options: GuestOptions) {
    this.#options = options;
    this.#socket = socket;
    this.#owner = owner;
  }

  get lost(): AbortSignal {
    return this.#lost.signal;
  }

  async call<M extends keyof Calls>(method: M, argument: Argument<M>): Promise<Value<M>> {
    if (this.#openCalls++ === 0) {
      this.#stopWatching = backgroundClock.wakeAt(backgroundClock.now() + LATE_MS, () =>
        this.#watchOwner(),
      );
    }
    try {
      return await this.#ask({ id: ++this.#lastId, type: 'call', method, argument });
    } finally {
      this.#hasResponded = true;
      if (--this.#openCalls === 0) this.#stopWatching();
    }
  }

  async *follow<M extends keyof Streams>(
    method: M,
    topic: string,
    signal: AbortSignal,
  ): AsyncIterable<Item<M>> {
    const id = ++this.#lastId;
    try {
      while (!signal.aborted) {
        const next = this.#ask<IteratorResult<Item<M>>>({ id, type: 'next', method, topic });
        const step = await abortable(next, signal);
        if (step.done) return;
        yield step.value;
      }
    } finally {
      this.#pending.delete(id);
      send(this.#socket, { id, type: 'cancel' });
    }
  }

  async close(): Promise<void> {
    this.#lose('is no longer connected to this process');
  }

  #ask<T>(request: Request): Promise<T> {
    if (this.lost.aborted) return Promise.reject(this.lost.reason);
    const response = Promise.withResolvers<unknown>();
    send(this.#socket, request);
    this.#pending.set(request.id, response);
    return response.promise as Promise<T>;
  }

  #listen(): void {
    receive<OwnerResponse>(this.#socket, ({ id, value, error }) => {
      const response = this.#pending.get(id);
      this.#pending.delete(id);
      if (error)
        response?.reject(new HoldfastError(error.code, error.message, { outcome: error.outcome }));
      else response?.resolve(value);
    });
    this.#socket.on('close', () => this.#lose('closed the connection'));
    this.#socket.on('error', (error) => {
      // Once a stopped owner's listen backlog fills up, connections fail before the heartbeat has a
      // chance to time out, so check for that case here.
      if (isStopped(this.#owner)) this.#giveUp();
      else this.#lose("isn't accepting connections", error);
    });
  }

  /**
   * Pings the owner while anything is pending, because a quiet stream doesn't tell us whether the
   * owner is alive. An idle guest doesn't send anything.
   */
  async #pingForStreams(): Promise<void> {
    try {
      for (;;) {
        await sleep(backgroundClock, PING_EVERY_MS, this.lost);
        if (this.#pending.size > 0) await this.call('hello', null);
      }
    } catch {
      this.#lose('is rejecting requests');
    }
  }

  #watchOwner(): void {
    const { ownerTimeoutMs, renewals } = this.#options;
    this.#stopWatching = startHeartbeat({
      clock: backgroundClock,
      timeoutMs: this.#hasResponded ? ownerTimeoutMs : FIRST_RESPONSE_FACTOR * ownerTimeoutMs,
      isUrgent: () => [...renewals.values()].some((count) => count >= URGENT_RENEWALS),
      isStopped: () => isStopped(this.#owner),
      processorWaitMs: () => processorWaitMs(this.#owner),
      ask: () => this.#ask({ id: ++this.#lastId, type: 'call', method: 'hello', argument: null }),
      failed: (reason) =>
        reason === 'unresponsive' ? this.#giveUp() : this.#lose('is rejecting requests'),
    });
  }

  #giveUp(): void {
    this.unresponsiveSocket = this.#owner.socket;
    this.#lose("isn't responding");
  }

  #lose(problem: string, cause?: Error): void {
    const text = `The directory's owner, ${ownerText(this.#owner)}, ${problem}.`;
    this.#lost.abort(new HoldfastError('unavailable', text, { outcome: 'unknown', cause }));
    this.#socket.destroy();
    for (const response of this.#pending.values()) response.reject(this.lost.reason);
    this.#pending.clear();
  }
}
