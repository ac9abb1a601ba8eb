/** A process that uses a directory through the socket of its owner, and notices when the owner stops answering. */
import { connect, type Socket } from 'node:net';
import { abortable } from '../../base/abort.ts';
import { type Deferred, deferred } from '../../base/deferred.ts';
import { socketAddress } from '../../base/node/local-socket.ts';
import { systemClock } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import { type Owner, ownerText } from '../../storage/file/owner.ts';
import type { SessionId } from '../contract.ts';
import { startHeartbeat } from './heartbeat.ts';
import { isStopped, processorWaitMs } from './owner-process.ts';
import {
  type Answer,
  type Argument,
  type Calls,
  type Item,
  type Membership,
  type Request,
  receive,
  type Streams,
  send,
  type Value,
} from './protocol.ts';

export interface GuestOptions {
  readonly ownerTimeoutMs: number;
  /** For each session, the renewals without an answer. The engine counts them, and each new owner starts at none. */
  readonly renewals: Map<SessionId, number>;
}

/**
 * A client renews after a third of its TTL, and again after each further tenth. At the third renewal without an answer,
 * almost half of the TTL is left for a takeover. A guest cannot tell that from `ttlMs`, which includes a lock delay.
 */
const URGENT_RENEWALS = 3;
/** An owner that is opening the store blocks in its syncs. On a slow disk, owners must not replace each other for ever. */
const FIRST_ANSWER_FACTOR = 5;

export class Guest implements Membership {
  readonly role = 'guest';
  unresponsiveSocket: string | undefined;
  readonly #socket: Socket;
  readonly #owner: Owner;
  readonly #lost = new AbortController();
  readonly #pending = new Map<number, Deferred<unknown>>();
  #lastId = 0;

  /** Calls can be made at once. They fail if the connection does. */
  static connect(path: string, owner: Owner, options: GuestOptions): Guest {
    const address = socketAddress(path, owner.socket);
    const guest = new Guest(connect(address.path).unref().once('close', address.release), owner);
    guest.#listen();
    options.renewals.clear();
    void guest.#watchOwner(options);
    return guest;
  }

  private constructor(socket: Socket, owner: Owner) {
    this.#socket = socket;
    this.#owner = owner;
  }

  get lost(): AbortSignal {
    return this.#lost.signal;
  }

  call<M extends keyof Calls>(method: M, argument: Argument<M>): Promise<Value<M>> {
    return this.#ask({ id: ++this.#lastId, type: 'call', method, argument });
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
    this.#lose('is no longer asked');
  }

  #ask<T>(request: Request): Promise<T> {
    if (this.lost.aborted) return Promise.reject(this.lost.reason);
    const answer = deferred<unknown>();
    send(this.#socket, request);
    this.#pending.set(request.id, answer);
    return answer.promise as Promise<T>;
  }

  #listen(): void {
    receive<Answer>(this.#socket, ({ id, value, error }) => {
      const answer = this.#pending.get(id);
      this.#pending.delete(id);
      if (error)
        answer?.reject(new HoldfastError(error.code, error.message, { outcome: error.outcome }));
      else answer?.resolve(value);
    });
    this.#socket.on('close', () => this.#lose('has closed the connection'));
    this.#socket.on('error', (error) => {
      // A stopped owner refuses connections once its listen backlog is full, so the heartbeat cannot detect it.
      if (isStopped(this.#owner)) this.#giveUp();
      else this.#lose('refuses connections', error);
    });
  }

  async #watchOwner({ ownerTimeoutMs, renewals }: GuestOptions): Promise<void> {
    const isUrgent = (): boolean =>
      [...renewals.values()].some((count) => count >= URGENT_RENEWALS);
    const first = this.call('hello', null);
    const stop = this.#startHeartbeat(FIRST_ANSWER_FACTOR * ownerTimeoutMs, isUrgent);
    await first.then(stop, stop);
    if (!this.lost.aborted)
      this.lost.addEventListener('abort', this.#startHeartbeat(ownerTimeoutMs, isUrgent));
  }

  /** A guest that waits for nothing sends nothing. */
  #startHeartbeat(timeoutMs: number, isUrgent: () => boolean): () => void {
    return startHeartbeat({
      clock: systemClock,
      timeoutMs,
      isUrgent,
      isStopped: () => this.#pending.size > 0 && isStopped(this.#owner),
      processorWaitMs: () => processorWaitMs(this.#owner),
      ask: async () => this.#pending.size > 0 && (await this.call('hello', null)),
      failed: (reason) =>
        reason === 'unresponsive' ? this.#giveUp() : this.#lose('refuses requests'),
    });
  }

  #giveUp(): void {
    this.unresponsiveSocket = this.#owner.socket;
    this.#lose('does not answer');
  }

  #lose(problem: string, cause?: Error): void {
    const text = `the owner of the directory, ${ownerText(this.#owner)}, ${problem}`;
    this.#lost.abort(new HoldfastError('unavailable', text, { outcome: 'unknown', cause }));
    this.#socket.destroy();
    for (const answer of this.#pending.values()) answer.reject(this.lost.reason);
    this.#pending.clear();
  }
}
