/**
 * The lock backend for etcd. It maps the backend contract onto keys, leases, and watches. A session
 * is a lease, a lock's queue is the set of keys under its name (see `data/keys.ts`), a fencing
 * token is a revision, and an epoch is identified by a number.
 */

import {
  type Backend,
  type Clock,
  HoldfastError,
  type LockRequest,
  type StoredRecord,
} from 'holdfast';
import {
  abortError,
  type Batch,
  backendClosed,
  type EpochRequest,
  type Notice,
  type OpenedSession,
  type Page,
  type Properties,
  type Query,
  type Queue,
  type Random,
  type RecordUpdate,
  type Result,
  type SessionId,
  type SessionRequest,
  type Status,
  sessionEnded,
  systemClock,
  systemRandom,
} from 'holdfast/backend';
import { inBackground, toHex } from 'holdfast/internal';
import type { Kv } from '../kv/contract.ts';
import { toLibraryError } from '../kv/errors.ts';
import { tokenAt } from '../kv/token.ts';
import { advanceFrom } from './advance.ts';
import { readOrCreateBackendId, writeBackendId } from './backend-id.ts';
import { formatSessionId, parseSessionId } from './data/keys.ts';
import { epochOf, followHolders, followRecords, readQueues, readRecords } from './data/reads.ts';
import { ignore, read, Store } from './data/store.ts';
import { batchLength } from './session/batch.ts';
import { SessionRunner } from './session/runner.ts';
import { Session, type Time } from './session/session.ts';

export interface EtcdBackendOptions {
  readonly clock?: Clock | undefined;
  readonly random?: Random | undefined;
}

/** The backend only starts sweeping for expired sessions once it has this many. */
const SWEEP_SESSIONS_MIN = 64;

/** Creates a lock backend on top of an etcd client. Closing the backend also closes `kv`. */
export function etcdBackend(
  kv: Kv,
  { clock = systemClock, random = systemRandom }: EtcdBackendOptions = {},
): Backend {
  return new EtcdBackend(new Store(kv), { clock: inBackground(clock), random });
}

class EtcdBackend implements Backend {
  readonly properties: Properties = {
    name: 'etcd',
    allowsPermanentRecords: true,
    canSendTraces: true,
    batchLength,
  };
  readonly #store: Store;
  readonly #time: Time;
  readonly #sessions = new Map<SessionId, SessionRunner>();
  #sweepAtSize = SWEEP_SESSIONS_MIN;

  constructor(store: Store, time: Time) {
    this.#store = store;
    this.#time = time;
  }

  async open(request: SessionRequest, signal?: AbortSignal): Promise<OpenedSession> {
    const store = this.#store;
    const [grant, { header }, backendId] = await Promise.all([
      store.kv.grantLease({ ttlMs: request.ttlMs }, { signal }).catch(ignore('no-space')),
      read(store.reader(signal)),
      this.#readBackendId(),
    ]).catch(throwTranslated);
    const { id: lease = 0n, ttlMs = request.ttlMs } = grant ?? {};
    const id = grant
      ? formatSessionId(lease, header.epochNumber)
      : `full-${toHex(this.#time.random.bytes(8))}`;
    const sessions = this.#sessions;
    if (sessions.size >= this.#sweepAtSize) void this.#sweep();
    sessions.set(
      id,
      new SessionRunner(
        new Session({ ...request, id, lease, ttlMs, header, store, time: this.#time, sessions }),
      ),
    );
    return { id, ttlMs, backendId, epoch: epochOf(header) };
  }

  async renew(id: SessionId, signal?: AbortSignal): Promise<void> {
    const store = this.#store;
    store.signal.throwIfAborted();
    const { lease, epochNumber } = parseSessionId(id);
    if (lease === 0n) return this.#runner(id).session.ensureLive();
    const renewal =
      epochNumber < store.epochNumber
        ? undefined
        : await store.kv.keepAlive(lease, { signal }).catch(ignore('lease-not-found'));
    if (renewal) store.observe(renewal.header);
    if (renewal?.header.epochNumber !== epochNumber) throw sessionEnded(id);
    void this.#sessions.get(id)?.checkLockRequests();
  }

  async end(id: SessionId, signal?: AbortSignal): Promise<void> {
    this.#store.signal.throwIfAborted();
    const { lease } = parseSessionId(id);
    if (lease !== 0n)
      await this.#store.kv.revokeLease(lease, { signal }).catch(ignore('lease-not-found'));
    this.#sessions.get(id)?.session.lose();
  }

  async apply(batch: Batch, signal?: AbortSignal): Promise<readonly Result[]> {
    if (signal?.aborted) throw abortError(signal, 'rejected');
    return await this.#runner(batch.session).apply(batch, signal).catch(throwTranslated);
  }

  async *notices(id: SessionId, signal: AbortSignal): AsyncIterable<readonly Notice[]> {
    yield* untilAborted(this.#runner(id).notices(signal), signal);
  }

  queues(query: Query, signal?: AbortSignal): Promise<Page<Queue>> {
    return readQueues(this.#store, query, signal).catch(throwTranslated);
  }

  records(query: Query, signal?: AbortSignal): Promise<Page<StoredRecord>> {
    return readRecords(this.#store, query, signal).catch(throwTranslated);
  }

  followHolders(name: string, signal: AbortSignal): AsyncIterable<readonly LockRequest[]> {
    return untilAborted(followHolders(this.#store, name, signal), signal);
  }

  followRecords(prefix: string, signal: AbortSignal): AsyncIterable<RecordUpdate> {
    return untilAborted(followRecords(this.#store, prefix, signal), signal);
  }

  async status(signal?: AbortSignal): Promise<Status> {
    const backendId = await this.#readBackendId();
    const { header } = await read(this.#store.reader(signal));
    return { backendId, epoch: epochOf(header), lastToken: tokenAt(header, header.revision) };
  }

  async beginEpoch(
    { after, above, backendId }: EpochRequest,
    signal?: AbortSignal,
  ): Promise<Status> {
    const { kv } = this.#store;
    const { header } = await read(this.#store.reader(signal));
    if (epochOf(header) === after) {
      // Write the backend ID first, because retrying this call does nothing once the epoch number
      // has increased.
      if (backendId !== undefined) await writeBackendId(kv, backendId);
      await advanceFrom(kv, header, { wallMs: this.#time.clock.wall(), above });
    }
    return await this.status(signal);
  }

  close(): Promise<void> {
    for (const { session } of this.#sessions.values()) session.lose(backendClosed());
    return this.#store.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #runner(id: SessionId): SessionRunner {
    this.#store.signal.throwIfAborted();
    const runner = this.#sessions.get(id);
    if (!runner) throw sessionEnded(id);
    return runner;
  }

  /**
   * Returns the backend ID, or `undefined` if this user can't read it, or if etcd is too full to
   * create one.
   */
  #readBackendId(): Promise<string | undefined> {
    return readOrCreateBackendId({ kv: this.#store.kv, random: this.#time.random })
      .catch(ignore('permission-denied'))
      .catch(ignore('no-space'));
  }

  /** Drops sessions that expired or that another process ended, which happens with owned locks. */
  async #sweep(): Promise<void> {
    this.#sweepAtSize = 2 * this.#sessions.size;
    for (const { session } of [...this.#sessions.values()]) {
      await this.#store.kv.leaseInfo(session.lease).catch((error) => {
        if (HoldfastError.is(error, 'lease-not-found')) session.lose();
      });
    }
    this.#sweepAtSize = Math.max(SWEEP_SESSIONS_MIN, 2 * this.#sessions.size);
  }
}

async function* untilAborted<T>(stream: AsyncIterable<T>, signal: AbortSignal): AsyncGenerator<T> {
  try {
    yield* stream;
  } catch (error) {
    if (!signal.aborted) throwTranslated(error);
  }
}

function throwTranslated(error: unknown): never {
  throw toLibraryError(error);
}
