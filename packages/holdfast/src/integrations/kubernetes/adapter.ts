/**
 * Implements enough of the backend contract on Kubernetes Leases to support locks and elections.
 * Sessions only exist in this process and have one lock request each, so every Lease has its own
 * deadline.
 */

import {
  type Backend,
  type Batch,
  isTransient,
  type LockRequest,
  type Notice,
  type OpenedSession,
  type Operation,
  type Page,
  type Properties,
  type Query,
  type Queue,
  type RequestOperation,
  type Result,
  type SessionRequest,
  sessionEnded,
} from '../../backend/contract.ts';
import { Mailbox } from '../../backend/mailbox.ts';
import { abortAfter, inBackground, sleep } from '../../base/clock.ts';
import type { Random } from '../../base/random.ts';
import { HoldfastError } from '../../model/errors.ts';
import { TOKEN_MAX } from '../../model/token.ts';
import { Candidate, type CandidateContext } from './candidate.ts';
import { remainingMs, toLockRequest, toObjectName } from './lease.ts';

interface AdapterContext extends CandidateContext {
  readonly random: Random;
  readonly backendId: string;
}

interface Session extends SessionRequest {
  readonly id: string;
  readonly notices: Mailbox<Notice>;
  readonly released: AbortController;
  lockRequest?: RequestOperation & { readonly candidate: Candidate };
  polling?: Promise<void>;
  pollFailure?: unknown;
}

const POLL_MS_MAX = 1_000;
const READ_MS_MAX = 5_000;
const EPOCH = 'kubernetes';

export class LeaseAdapter implements Backend {
  readonly properties: Properties = {
    name: 'kubernetes',
    allowsPermanentRecords: true,
    hasSessionPerLockRequest: true,
    hasHiddenWaiters: true,
  };
  readonly records: () => Promise<never> = async () => throwUnsupported();
  readonly status: () => Promise<never> = this.records;
  readonly beginEpoch: () => Promise<never> = this.records;
  readonly followRecords: () => never = throwUnsupported;
  readonly #context: AdapterContext;
  readonly #sessions = new Map<string, Session>();

  constructor(context: AdapterContext) {
    this.#context = { ...context, clock: inBackground(context.clock) };
  }

  async open(request: SessionRequest): Promise<OpenedSession> {
    const id = Buffer.from(this.#context.random.bytes(12)).toString('hex');
    this.#sessions.set(id, {
      ...request,
      id,
      notices: new Mailbox(),
      released: new AbortController(),
    });
    return { id, ttlMs: request.ttlMs, backendId: this.#context.backendId, epoch: EPOCH };
  }

  async renew(id: string, signal: AbortSignal): Promise<void> {
    const { lockRequest, notices, released, pollFailure } = this.#find(id);
    if (!lockRequest || released.signal.aborted) return;
    if (pollFailure) throw pollFailure;
    if (await lockRequest.candidate.renew(signal)) return;
    const note = 'The Kubernetes Lease was deleted or has another holder.';
    notices.add({ id: lockRequest.id, name: lockRequest.names[0]!, state: 'ended', note });
    throw new HoldfastError('lock-lost', note);
  }

  /** Doesn't retry, because a Lease expires by itself. */
  async end(id: string, signal: AbortSignal): Promise<void> {
    const session = this.#sessions.get(id);
    this.#sessions.delete(id);
    if (session) await release(session, signal);
  }

  async apply({ session, operations }: Batch, signal: AbortSignal): Promise<Result[]> {
    const results: Result[] = [];
    for (const operation of operations) {
      results.push(await this.#apply(this.#find(session), operation, signal).catch(toRejection));
    }
    return results;
  }

  async *notices(id: string, signal: AbortSignal): AsyncIterable<Notice[]> {
    const { notices } = this.#find(id);
    while (await notices.wait(signal)) yield notices.take();
  }

  async queues(query: Query, signal?: AbortSignal): Promise<Page<Queue>> {
    const items: Queue[] = [];
    for (const name of 'exactly' in query ? query.exactly : throwUnsupported()) {
      const holder = await this.#readHolder(name, signal);
      if (holder) items.push({ name, holders: [holder], waiters: [] });
    }
    return { epoch: EPOCH, items, hasMore: false };
  }

  async *followHolders(name: string, signal: AbortSignal): AsyncIterable<LockRequest[]> {
    for (
      let last: LockRequest | undefined;
      ;
      await sleep(this.#context.clock, POLL_MS_MAX, signal)
    ) {
      const holder = await this.#readHolder(name, signal);
      // client-go doesn't record a token, and the resource version that we use instead increases
      // with each renewal. Keep the first one we saw.
      last = holder && holder.session === last?.session ? { ...holder, token: last.token } : holder;
      yield last ? [last] : [];
    }
  }

  async close(): Promise<void> {
    for (const { released } of this.#sessions.values()) released.abort();
    this.#context.api.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #find(id: string): Session {
    const session = this.#sessions.get(id);
    if (!session) throw sessionEnded(id);
    return session;
  }

  async #apply(session: Session, operation: Operation, signal: AbortSignal): Promise<Result> {
    const candidate = session.lockRequest?.candidate;
    switch (operation.type) {
      case 'request':
        return await this.#request(session, operation, signal);
      case 'release':
        await release(session, signal);
        return { type: 'done' };
      case 'proclaim':
        return { type: (await candidate?.renew(signal, operation.value)) ? 'done' : 'not-held' };
      case 'write':
        // An election sends an empty write to check whether it's still the leader.
        if (!candidate || operation.changes.length > 0) throwUnsupported();
        return (await candidate.renew(signal))
          ? { type: 'written', version: 0 }
          : { type: 'not-held' };
      default:
        return throwUnsupported();
    }
  }

  async #request(
    session: Session,
    operation: RequestOperation,
    signal: AbortSignal,
  ): Promise<Result> {
    const { id, names, mode, value, wait } = operation;
    if (mode !== 'exclusive' || names.length > 1) throwUnsupported();
    const { by, ttlMs } = session;
    const held = { id, name: names[0]!, state: 'held' } as const;
    const holder = { identity: `${by.holder}_${session.id}`, holder: by.holder, ttlMs, value };
    session.lockRequest ??= {
      ...operation,
      candidate: new Candidate(this.#context, toObjectName(held.name), holder),
    };
    const token = await session.lockRequest.candidate.tryAcquire(signal);
    if (token) return { type: 'requested', token, notices: [held] };
    if (!wait) return { type: 'busy' };
    session.polling ??= this.#poll(session, held).catch((error) => {
      if (!session.released.signal.aborted) session.notices.fail(HoldfastError.from(error));
    });
    // Until it has its own token, the waiter sorts behind every holder.
    return { type: 'requested', token: TOKEN_MAX, notices: [] };
  }

  async #poll(session: Session, held: Notice & { state: 'held' }): Promise<void> {
    const { clock, random } = this.#context;
    const { ttlMs, lockRequest, released } = session;
    for (;;) {
      const pauseMs = Math.min(ttlMs / 10, POLL_MS_MAX) * (0.5 + random.next() / 2);
      await sleep(clock, pauseMs, released.signal);
      const limit = abortAfter(clock, Math.min(ttlMs / 3, READ_MS_MAX), undefined);
      try {
        const token = await lockRequest!.candidate.tryAcquire(limit.signal).finally(limit.unlink);
        session.pollFailure = undefined;
        if (token) return session.notices.add({ ...held, token });
      } catch (error) {
        if (!isTransient(error)) throw error;
        session.pollFailure = error;
      }
    }
  }

  async #readHolder(name: string, signal?: AbortSignal): Promise<LockRequest | undefined> {
    const { api, clock, tokenOffset } = this.#context;
    const limit = abortAfter(clock, READ_MS_MAX, undefined, signal);
    const { lease, serverMs } = await api
      .get(toObjectName(name), limit.signal)
      .finally(limit.unlink);
    return lease && remainingMs(lease, serverMs) > 0
      ? toLockRequest(lease, tokenOffset)
      : undefined;
  }
}

async function release({ released, lockRequest }: Session, signal: AbortSignal): Promise<void> {
  released.abort();
  await lockRequest?.candidate.release(signal);
}

function toRejection(error: unknown): Result {
  if (isTransient(error) || !HoldfastError.is(error)) throw error;
  return { type: 'rejected', code: error.code, message: error.message };
}

function throwUnsupported(): never {
  const text =
    'Kubernetes Leases only support elections and exclusive locks that are held by a running process. For this feature, use PostgreSQL, Redis, or etcd.';
  throw new HoldfastError('unsupported', text);
}
