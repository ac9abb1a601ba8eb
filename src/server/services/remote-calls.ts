/**
 * Limits the calls of each group of clients that use a remote engine at a time. All of them share one connection to
 * it, so thousands of calls of one client would delay the renewals of all others until their leases end.
 *
 * Each method has a limit of its own, so that a client's renewals do not wait behind its reads.
 */
import { type Clock, waitAtMost } from '../../base/clock.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { AuthService, ElectionService, LockService } from '../../wire/messages/methods.ts';
import { refusal } from '../access/refusal.ts';
import type { Call } from '../backend.ts';
import type { Handler } from './service.ts';

export const REMOTE_CALLS_MAX = 128;
/** The owner of a directory answers without a network delay, so fewer suffice. Each answer may have megabytes. */
export const GUEST_CALLS_MAX = 8;
/** Calls that wait for other holders count only for this long, because they may last for hours. */
const WAITING_CALL_MS = 50;
const WAITING_METHODS = new Set([LockService.Lock.path, ElectionService.Campaign.path]);
/** Estimated memory of a decoded message without its bytes. */
const MESSAGE_BYTES = 200;

export class RemoteCalls {
  readonly #clock: Clock;
  readonly #callsMax: number;
  readonly #limits = new Map<string, ConcurrencyLimit>();

  constructor(clock: Clock, callsMax: number) {
    this.#callsMax = callsMax;
    this.#clock = clock;
  }

  /** Runs `task` in its turn among the calls of this method and group. */
  async run<T>(
    path: string,
    call: Pick<Call, 'queueKey'> & Partial<Pick<Call, 'signal'>>,
    task: () => Promise<T>,
  ): Promise<T> {
    const name = `${path} ${call.queueKey.group}`;
    const limit = this.#limits.get(name) ?? new ConcurrencyLimit(this.#callsMax);
    this.#limits.set(name, limit);
    try {
      return await limit.run(task, call.signal);
    } finally {
      if (limit.isIdle && this.#limits.get(name) === limit) this.#limits.delete(name);
    }
  }

  /**
   * Streams are not changed: renewals and `Reads` call `run` for each request. Neither are logins. They share one read of
   * the engine, and guesses that wait for `LoginThrottle` would occupy all places.
   */
  limited(handler: Handler): Handler {
    const { path } = handler.method;
    if (handler.kind !== 'unary' || path === AuthService.Authenticate.path) return handler;
    const run = async (request: never, call: Call): Promise<object> => {
      const bytes = countMessages(request) * MESSAGE_BYTES;
      if (!call.countUntilEnd(bytes)) throw refusal('too many requests');
      let answer!: Promise<object>;
      await this.run(path, call, async () => {
        call.countUntilEnd(-bytes);
        answer = Promise.resolve(handler.run(request, call));
        await (WAITING_METHODS.has(path)
          ? waitAtMost(this.#clock, WAITING_CALL_MS, answer)
          : answer);
      });
      return await answer;
    };
    return { ...handler, run };
  }
}

/** Counts a message with those that it contains. */
function countMessages(value: unknown): number {
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return 0;
  return Object.values(value).reduce((count: number, field) => count + countMessages(field), 1);
}
