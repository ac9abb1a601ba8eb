/** The interface of redlock 5 on the Redis engine. Its locks have tokens, and guards accept them. */
import { EventEmitter } from 'node:events';
import { hostname } from 'node:os';
import { abortable, onAbort } from '../../base/abort.ts';
import { toHex } from '../../base/bytes.ts';
import { abortAfter, inBackground, sleep } from '../../base/clock.ts';
import { systemClock, systemRandom } from '../../base/node/system.ts';
import { ANSWER_MS_MAX, Requests } from '../../client/session/requests.ts';
import { open, type RedisOptions, URL_OPTIONS } from '../../engine/redis/open.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { formatGrant, type GrantData } from '../../model/grant.ts';
import { checkOptions } from '../../model/options.ts';
import type { Token } from '../../model/token.ts';
import {
  describeAttempt,
  ExecutionError,
  type ExecutionResult,
  ResourceLockedError,
} from './errors.ts';
import { bindKeys, type RedlockClient } from './keys.ts';
import { Lease, type LeaseContext } from './lease.ts';
import {
  checkClients,
  checkDuration,
  DEFAULT_SETTINGS,
  mergeSettings,
  type RedlockOptions,
  SETTING_NAMES,
  type Settings,
  toLockNames,
  waitMsOf,
} from './settings.ts';

/** The shortest time between the renewals of `using`. */
const RENEWAL_MS_MIN = 100;
/** All calls share one connection. A larger burst would delay the extensions of holders until their locks expire. */
const JOINING_MAX = 32;
const TIME_UP = Symbol('time up');

/** Guards accept the signal itself, or its `grant`. */
export interface RedlockAbortSignal extends AbortSignal {
  error?: Error;
  readonly token: Token;
  readonly grant: Lock;
}

type Routine<T> = (signal: RedlockAbortSignal) => Promise<T>;

export class Lock implements AsyncDisposable {
  readonly redlock: Redlock;
  readonly resources: string[];
  readonly value: string;
  readonly attempts: ExecutionResult['attempts'];
  /** In ms since 1970. It is 0 after `release`, and after `extend` has returned the successor. */
  expiration: number;
  /** Greater than all earlier tokens of these resources. `extend` keeps it. */
  readonly token: Token;
  /** The name of the lock for guards, with the `keyPrefix`. */
  readonly lock: string | readonly string[];
  /** @internal */
  readonly lease: Lease;

  /** @internal */
  constructor(init: Pick<Lock, 'redlock' | 'resources' | 'value' | 'attempts' | 'lease'>) {
    this.redlock = init.redlock;
    this.resources = init.resources;
    this.value = init.value;
    this.attempts = init.attempts;
    this.lease = init.lease;
    this.expiration = Math.floor(systemClock.wall() + init.lease.remainingMs);
    this.token = init.lease.token;
    this.lock = init.lease.grant.lock;
  }

  extend(duration: number): Promise<Lock> {
    return this.redlock.extend(this, duration);
  }

  release(): Promise<ExecutionResult> {
    return this.redlock.release(this);
  }

  /** Throws `grant-lost` if the lock has expired or was released. Reads the clock. */
  ensureHeld(): void {
    this.lease.ensureHeld();
  }

  toJSON(): GrantData {
    return this.lease.grant;
  }

  /** The text for guards in other processes. */
  toString(): string {
    return formatGrant(this);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.release().catch(() => {});
  }
}

/** Calls fail with `ExecutionError`, and emit its cause as `error`. Wrong arguments are `invalid-argument`. */
export class Redlock extends EventEmitter {
  readonly clients: Set<RedlockClient>;
  readonly settings: Settings;
  readonly #client: RedlockClient;
  readonly #isChangingOver: boolean;
  readonly #engineOptions: RedisOptions;
  readonly #requests = new Requests(systemClock, systemRandom, () => {});
  readonly #closed = new AbortController();
  #context: Promise<LeaseContext> | undefined;

  constructor(clients: Iterable<RedlockClient>, options: RedlockOptions = {}, ...scripts: []) {
    super();
    const { changeOver = false, engine = {}, ...settings } = options;
    if (scripts.some(Boolean)) throw invalidArgument('custom scripts of redlock are not supported');
    checkOptions<object>(options, { ...SETTING_NAMES, changeOver: 'boolean', engine: true });
    checkOptions<object>(engine, URL_OPTIONS);
    this.#client = checkClients(clients);
    this.clients = new Set([this.#client]);
    this.settings = mergeSettings(DEFAULT_SETTINGS, settings);
    this.#isChangingOver = changeOver;
    this.#engineOptions = engine;
  }

  /** The lock expires after `duration` ms, unless it is extended. */
  async acquire(
    resources: string[],
    duration: number,
    settings?: Partial<Settings>,
  ): Promise<Lock> {
    checkDuration(duration);
    const names = toLockNames(this.#client, resources);
    const merged = mergeSettings(this.settings, settings);
    const waitMs = waitMsOf(merged);
    const value = toHex(systemRandom.bytes(16));
    const request = {
      names,
      durationMs: duration,
      driftFactor: merged.driftFactor,
      untilMs: systemClock.now() + waitMs,
      changeKeys: this.#isChangingOver ? bindKeys(this.#client, [...resources], value) : undefined,
      drawDelayMs: () =>
        Math.max(0, merged.retryDelay + merged.retryJitter * (2 * systemRandom.next() - 1)),
    };
    const lease = await this.#execute(async (signal) => {
      const context = await this.#requests.retry(() => this.#connect(), signal);
      return await Lease.acquire(context, request, signal);
    }, waitMs);
    const attempts = describeAttempt(this.#client);
    return new Lock({ redlock: this, resources, value, attempts, lease });
  }

  /** Returns a lock with the same token, which expires `duration` ms from now. */
  async extend(lock: Lock, duration: number, settings?: Partial<Settings>): Promise<Lock> {
    checkDuration(duration);
    const lease = leaseOf(lock);
    const { driftFactor } = mergeSettings(this.settings, settings);
    if (lock.expiration === 0) {
      throw new ExecutionError('this lock was released, or replaced by the result of `extend`', []);
    }
    await this.#execute((signal) =>
      abortable(lease.extend({ durationMs: duration, driftFactor }), signal),
    );
    lock.expiration = 0;
    return new Lock(lock);
  }

  /** Fails if the lock was no longer held. */
  async release(lock: Lock, _settings?: Partial<Settings>): Promise<ExecutionResult> {
    const lease = leaseOf(lock);
    lock.expiration = 0;
    await this.#execute((signal) => lease.release(signal));
    return { attempts: describeAttempt(this.#client) };
  }

  /** Holds and renews the lock while the routine runs. If it is lost, the signal aborts and the call fails. */
  using<T>(resources: string[], duration: number, routine: Routine<T>): Promise<T>;
  using<T>(
    resources: string[],
    duration: number,
    settings: Partial<Settings>,
    routine?: Routine<T>,
  ): Promise<T>;
  async using<T>(
    resources: string[],
    duration: number,
    third: Partial<Settings> | Routine<T>,
    fourth?: Routine<T>,
  ): Promise<T> {
    const [given, routine] = typeof third === 'function' ? [{}, third] : [third, fourth];
    const settings = mergeSettings(this.settings, given);
    if (typeof routine !== 'function')
      throw invalidArgument('using: expected a function as the routine');
    if (duration < settings.automaticExtensionThreshold + RENEWAL_MS_MIN) {
      throw invalidArgument(
        `duration: expected at least automaticExtensionThreshold + ${RENEWAL_MS_MIN} ms`,
      );
    }
    const lock = await this.acquire(resources, duration, settings);
    const result = await runRenewed(lock, routine, { ...settings, durationMs: duration }).catch(
      async (error) => {
        await lock[Symbol.asyncDispose]();
        throw error;
      },
    );
    await lock.release();
    return result;
  }

  /** Closes the connections, also that of the client. Locks that are still held expire. */
  async quit(): Promise<void> {
    this.#closed.abort(new HoldfastError('closed', '`quit` was called'));
    await this.#context?.then(({ engine }) => engine.close()).catch(() => {});
    await this.#client.quit();
  }

  #connect(): Promise<LeaseContext> {
    this.#context ??= this.#open().catch((error) => {
      this.#context = undefined;
      throw error;
    });
    return this.#context;
  }

  async #open(): Promise<LeaseContext> {
    const engine = await open(this.#client, {
      ...this.#engineOptions,
      signal: this.#closed.signal,
    });
    const [host, pid] = [hostname(), process.pid];
    const identity = { holder: `${host}:${pid}`, host, pid };
    const joining = new ConcurrencyLimit(JOINING_MAX);
    return {
      engine,
      identity,
      joining,
      requests: this.#requests,
      clock: inBackground(systemClock),
    };
  }

  /** Limits the time of a call, keeps the process running meanwhile, and converts the errors. */
  async #execute<T>(call: (signal: AbortSignal) => Promise<T>, waitMs = 0): Promise<T> {
    const limitMs = waitMs + ANSWER_MS_MAX;
    const { signal, unlink } = abortAfter(systemClock, limitMs, TIME_UP, this.#closed.signal);
    try {
      return await call(signal);
    } catch (thrown) {
      const error = thrown === TIME_UP ? this.#requests.timeoutError(limitMs) : (thrown as Error);
      const isLoss =
        HoldfastError.is(thrown, 'grant-lost') || HoldfastError.is(thrown, 'session-lost');
      const cause = isLoss ? new ResourceLockedError(error.message) : error;
      if (this.listenerCount('error') > 0) this.emit('error', cause);
      throw new ExecutionError(cause.message, describeAttempt(this.#client, cause), { cause });
    } finally {
      unlink();
    }
  }
}

function leaseOf(lock: Lock): Lease {
  if (lock?.lease instanceof Lease) return lock.lease;
  throw invalidArgument('expected a lock that `acquire` or `extend` has returned in this process');
}

async function runRenewed<T>(
  lock: Lock,
  routine: Routine<T>,
  term: Settings & { readonly durationMs: number },
): Promise<T> {
  const { lease, token } = lock;
  const [lost, ended] = [new AbortController(), new AbortController()];
  const signal: RedlockAbortSignal = Object.assign(lost.signal, { token, grant: lock });
  const forget = onAbort(lease.signal, () => {
    const cause: Error = lease.signal.reason;
    signal.error = new ExecutionError(cause.message, [], { cause });
    lost.abort(signal.error);
  });
  const renew = async (): Promise<never> => {
    for (;;) {
      const latestMs = Math.max(
        lease.remainingMs - term.automaticExtensionThreshold,
        RENEWAL_MS_MIN,
      );
      await sleep(systemClock, Math.min(lease.remainingMs / 3, latestMs), ended.signal);
      await lease.extend(term);
    }
  };
  // The signal reports a failure.
  renew().catch(() => {});
  try {
    return await routine(signal);
  } finally {
    forget();
    ended.abort();
  }
}
