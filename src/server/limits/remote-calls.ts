/**
 * Limits the requests that each group of clients has in flight to a remote engine. All groups share one connection to
 * it, so thousands of requests of one client would delay the renewals of all others until their leases end.
 *
 * Each request that a client causes must run within `run`, and the task must await it. That includes lookups for
 * authorization, and clean-up. Each kind of task has a limit of its own, so that renewals do not wait behind reads.
 */
import type { Engine } from '../../engine/contract.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { AuthService, ElectionService, LockService } from '../../wire/messages/methods.ts';
import { rpcError } from '../../wire/messages/status.ts';
import type { Call } from '../call.ts';
import type { Handler } from '../services/service.ts';

export const REMOTE_CALLS_MAX = 128;
/**
 * The limit if another process owns the directory. It is lower, because that process answers without network delay, and
 * each response may have megabytes.
 */
export const FORWARDED_CALLS_MAX = 8;
/**
 * Methods that `limited` does not change. Locks and campaigns may wait for hours, so each of their steps calls `run`.
 * Logins share one read of the engine, and guesses that wait for `LoginThrottle` would occupy all slots.
 */
const WAITING_METHODS = new Set(
  [LockService.Lock, ElectionService.Campaign, AuthService.Authenticate].map(({ path }) => path),
);
/** Estimated memory of a decoded message without its bytes. */
const MESSAGE_BYTES = 200;
/** A request with more nested messages counts as several calls: each comparison or operation may load a megabyte. */
const MESSAGES_PER_CALL = 8;

/** Without a signal, a task waits for its turn even after its client has left. */
type Caller = Pick<Call, 'queueKey'> & Partial<Pick<Call, 'signal'>>;

export class RemoteCalls {
  readonly #engine: Pick<Engine, 'synchronous' | 'isForwarding'>;
  readonly #limits = new Map<string, ConcurrencyLimit>();

  constructor(engine: Pick<Engine, 'synchronous' | 'isForwarding'>) {
    this.#engine = engine;
  }

  /** False while the store is in this process. Then nothing is limited. */
  get isRemote(): boolean {
    return !this.#engine.synchronous || this.#engine.isForwarding?.() === true;
  }

  /** Runs `task` in its turn among the caller's tasks of this kind. A task must not wait for another of its kind. */
  run<T>(kind: string, caller: Caller, task: () => Promise<T>): Promise<T> {
    return this.isRemote ? this.#runInTurn(kind, caller, task) : task();
  }

  /** Makes each call of a unary method one task. Streams are not changed: they call `run` for each request. */
  limited(handler: Handler): Handler {
    const { path } = handler.method;
    if (handler.kind !== 'unary' || WAITING_METHODS.has(path)) return handler;
    const runInTurn = async (request: never, call: Call): Promise<object> => {
      const messages = countMessages(request);
      const bytes = messages * MESSAGE_BYTES;
      if (!call.countBytesUntilEnd(bytes)) throw rpcError('tooManyRequests');
      const task = async (): Promise<object> => {
        call.countBytesUntilEnd(-bytes);
        return await handler.run(request, call);
      };
      // No weight is needed for a shared directory, because its owner schedules clients fairly itself.
      const weight = this.#engine.synchronous ? 1 : Math.floor(messages / MESSAGES_PER_CALL) || 1;
      return await this.#runInTurn(path, call, task, weight);
    };
    const run: typeof handler.run = (request, call) =>
      this.isRemote ? runInTurn(request, call) : handler.run(request, call);
    return { ...handler, run };
  }

  async #runInTurn<T>(
    kind: string,
    caller: Caller,
    task: () => Promise<T>,
    weight = 1,
  ): Promise<T> {
    const name = `${kind} ${caller.queueKey.group}`;
    const max = this.#engine.synchronous ? FORWARDED_CALLS_MAX : REMOTE_CALLS_MAX;
    const limit = this.#limits.get(name) ?? new ConcurrencyLimit(max);
    this.#limits.set(name, limit);
    try {
      return await limit.run(task, caller.signal, weight);
    } finally {
      if (limit.isIdle && this.#limits.get(name) === limit) this.#limits.delete(name);
    }
  }
}

/** Counts a message and its nested messages. A range counts as a whole call, because the engine walks its keys. */
function countMessages(value: unknown): number {
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return 0;
  const own = (value as { rangeEnd?: Uint8Array }).rangeEnd?.length ? MESSAGES_PER_CALL : 1;
  return Object.values(value).reduce((count: number, field) => count + countMessages(field), own);
}
