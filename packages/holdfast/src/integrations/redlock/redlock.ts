/**
 * Implements redlock 5's API on our Redis backend. Its locks have fencing tokens, and can be passed
 * to guards.
 */
import { EventEmitter } from 'node:events';
import { hostname } from 'node:os';
import { isTransient, LIMITS } from '../../backend/contract.ts';
import { open, type RedisOptions, URL_OPTIONS } from '../../backend/redis/open.ts';
import { abortable, createSharedController } from '../../base/abort.ts';
import { toHex } from '../../base/bytes.ts';
import { sleep, waitAtMost } from '../../base/clock.ts';
import {
  backgroundClock,
  refProcess,
  systemClock,
  systemRandom,
  unrefProcess,
} from '../../base/node/system.ts';
import { warnOnce } from '../../base/node/warn-once.ts';
import { isServerless } from '../../client/serverless.ts';
import { Activity } from '../../client/session/activity.ts';
import { Requests } from '../../client/session/requests.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { type ErrorCode, HoldfastError, invalidArgument } from '../../model/errors.ts';
import { formatGrant, type GrantData } from '../../model/grant.ts';
import { checkOptions } from '../../model/options.ts';
import type { Token } from '../../model/token.ts';
import { Acquisition } from './acquisition.ts';
import type { Context } from './context.ts';
import {
  describeAttempt,
  ExecutionError,
  type ExecutionResult,
  type ExecutionStats,
  lockedError,
  NO_QUORUM,
  ResourceLockedError,
} from './errors.ts';
import { bindKeys, type RedlockClient } from './keys.ts';
import { CLEAN_UP_MS, Lease } from './lease.ts';
import {
  checkClients,
  countRetries,
  DEFAULT_SETTINGS,
  mergeSettings,
  parseDuration,
  type RedlockOptions,
  SETTING_NAMES,
  type Settings,
  toLockNames,
  waitMsOf,
} from './settings.ts';
import { Shifts } from './shifts.ts';
import { SilenceLimit } from './silence-limit.ts';
import { Waiters } from './waiters.ts';

/** The minimum time between renewals in `using`. */
const RENEWAL_MS_MIN = 100;
/**
 * Retrying doesn't fix these errors. If we wrapped them in an `ExecutionError`, applications would
 * mistake them for a busy lock.
 */
const SETUP_FAULTS: readonly ErrorCode[] = [
  'invalid-argument',
  'permission-denied',
  'unauthenticated',
  'unsupported',
];

/**
 * The signal that `using` gives your routine. You can pass a guard either the signal itself or its
 * `grant`.
 * @beta
 */
export interface RedlockAbortSignal extends AbortSignal {
  error?: Error;
  readonly token: Token;
  readonly grant: Lock;
}

/** @beta */
export type Routine<T> = (signal: RedlockAbortSignal) => Promise<T>;

/** @beta */
export class Lock implements AsyncDisposable {
  readonly redlock: Redlock;
  readonly resources: string[];
  readonly value: string;
  readonly attempts: ExecutionResult['attempts'];
  /**
   * When the lock expires, in Unix milliseconds. It's 0 after `release`, and after `extend` returns
   * a new lock.
   */
  expiration: number;
  /**
   * The fencing token, which is higher than all earlier tokens for these resources. `extend`
   * doesn't change it.
   */
  readonly token: Token;
  /** The lock's name, as guards see it. */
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
    this.lock = init.lease.lock;
  }

  extend(duration: number): Promise<Lock> {
    return this.redlock.extend(this, duration);
  }

  release(): Promise<ExecutionResult> {
    return this.redlock.release(this);
  }

  /** Checks the clock, and throws `lock-lost` if the lock has expired or was released. */
  ensureHeld(): void {
    this.lease.ensureHeld();
  }

  toJSON(): GrantData {
    return this.lease.grant;
  }

  /** Serializes the lock for a guard in another process. */
  toString(): string {
    return formatGrant(this);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.release().catch(() => {});
  }
}

/**
 * A replacement for redlock 5 that adds fencing tokens. A failed call throws an `ExecutionError`
 * and emits the underlying error as an `error` event. Invalid arguments and Redis setup problems
 * throw a `HoldfastError` instead.
 * @beta
 */
export class Redlock extends EventEmitter {
  readonly clients: Set<RedlockClient>;
  readonly settings: Settings;
  readonly #client: RedlockClient;
  readonly #isChangingOver: boolean;
  readonly #backendOptions: RedisOptions;
  readonly #requests = new Requests(systemClock, systemRandom, () => {});
  readonly #closed = createSharedController();
  readonly #silence = new SilenceLimit(backgroundClock, this.#requests, this.#closed.signal);
  readonly #success: Promise<ExecutionStats>;
  /**
   * Lock values have 32 hex digits, as in redlock. We use a random prefix and a counter, because
   * generating random bytes for every lock would be slow.
   */
  readonly #valuePrefix = toHex(systemRandom.bytes(10));
  #valueCount = 0;
  /**
   * In-flight releases, by resource. Applications often don't await them, and rely on a single
   * connection keeping commands in order.
   */
  readonly #releases = new Map<string, Promise<unknown>>();
  #opening: Promise<Context> | undefined;
  #context: Context | undefined;

  constructor(clients: Iterable<RedlockClient>, options: RedlockOptions = {}, ...scripts: []) {
    super();
    const { changeOver = false, backend = {}, serverless, ...settings } = options;
    if (scripts.some(Boolean))
      throw invalidArgument('Custom redlock scripts are not supported. Remove the third argument.');
    checkOptions<object>(options, {
      ...SETTING_NAMES,
      changeOver: 'boolean',
      serverless: 'boolean',
      backend: true,
    });
    checkOptions<object>(backend, URL_OPTIONS);
    this.#client = checkClients(clients);
    this.clients = new Set([this.#client]);
    this.settings = mergeSettings(DEFAULT_SETTINGS, settings);
    this.#isChangingOver = changeOver;
    this.#backendOptions = backend;
    this.#success = describeAttempt(this.#client);
    if (isServerless({ serverless }))
      this.#requests.activity = new Activity(() => this.#context?.backend.disconnect?.());
  }

  /** Acquires a lock that expires after `duration` milliseconds unless you extend it. */
  async acquire(
    resources: string[],
    duration: number,
    settings?: Partial<Settings>,
  ): Promise<Lock> {
    const durationMs = parseDuration(duration);
    const names = toLockNames(resources);
    const merged = mergeSettings(this.settings, settings);
    const value = this.#valuePrefix + (this.#valueCount++).toString(16).padStart(12, '0');
    const beganMs = systemClock.now();
    const request = {
      names,
      durationMs,
      driftFactor: merged.driftFactor,
      untilMs: beganMs + waitMsOf(merged),
      changeKeys: this.#isChangingOver ? bindKeys(this.#client, names, value) : undefined,
      drawDelayMs: () =>
        Math.max(0, merged.retryDelay + merged.retryJitter * (2 * systemRandom.next() - 1)),
    };
    const { activity } = this.#requests;
    refProcess();
    activity?.begin();
    try {
      const context = this.#context ?? (await this.#connect(request.untilMs));
      for (const name of names) if (this.#releases.has(name)) await this.#releases.get(name);
      const acquisition = new Acquisition(context, request);
      const lease = await acquisition.run();
      const retries = acquisition.hasWaited ? countRetries(merged, systemClock.now() - beganMs) : 0;
      const failures = retries > 0 ? this.#repeat(lockedError(names.length), retries) : [];
      const attempts = [...failures, this.#success];
      return new Lock({ redlock: this, resources, value, attempts, lease });
    } catch (error) {
      throw this.#report(error, resources, 1 + countRetries(merged, systemClock.now() - beganMs));
    } finally {
      // In serverless mode, close the waiters' session, or its notice stream would reopen the
      // connections.
      if (activity) await this.#context?.waiters.closeIfUnused();
      activity?.end();
      unrefProcess();
    }
  }

  /**
   * Extends a lock to `duration` milliseconds from now. Returns a new `Lock` with the same fencing
   * token.
   */
  async extend(lock: Lock, duration: number, settings?: Partial<Settings>): Promise<Lock> {
    const durationMs = parseDuration(duration);
    const lease = leaseOf(lock);
    const { driftFactor } = mergeSettings(this.settings, settings);
    if (lock.expiration === 0 || lease.remainingMs === 0) {
      throw new ExecutionError('Cannot extend an already-expired lock.', []);
    }
    await this.#execute(
      lock,
      this.#silence.run((signal) => abortable(lease.extend({ durationMs, driftFactor }), signal)),
    );
    lock.expiration = 0;
    return new Lock(lock);
  }

  /** Releases a lock. Throws if it was no longer held. */
  async release(lock: Lock, _settings?: Partial<Settings>): Promise<ExecutionResult> {
    const lease = leaseOf(lock);
    lock.expiration = 0;
    const releasing = this.#execute(lock, lease.release());
    const ended = releasing.catch(() => {});
    for (const name of lock.resources) this.#releases.set(name, ended);
    try {
      await releasing;
      return { attempts: [this.#success] };
    } finally {
      for (const name of lock.resources)
        if (this.#releases.get(name) === ended) this.#releases.delete(name);
    }
  }

  /**
   * Holds the lock while the routine runs, renewing it automatically. If the lock is lost, the
   * signal aborts and the call throws.
   */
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
    const durationMs = parseDuration(duration);
    if (durationMs < settings.automaticExtensionThreshold + RENEWAL_MS_MIN) {
      throw invalidArgument(
        `A lock \`duration\` must be at least ${RENEWAL_MS_MIN}ms greater than the \`automaticExtensionThreshold\` setting.`,
      );
    }
    const lock = await this.acquire(resources, duration, settings);
    const result = await runRenewed(lock, routine, { ...settings, durationMs }).catch(
      async (error) => {
        await lock[Symbol.asyncDispose]();
        throw error;
      },
    );
    await lock.release();
    return result;
  }

  /**
   * Closes all connections, including the client you passed in. Any locks that are still held are
   * left to expire.
   */
  async quit(): Promise<void> {
    if (this.#releases.size > 0)
      await waitAtMost(systemClock, CLEAN_UP_MS, Promise.all(this.#releases.values()));
    this.#closed.abort(
      new HoldfastError('closed', 'This Redlock instance is closed because `quit` was called.'),
    );
    await this.#opening?.then(closeContext).catch(() => {});
    if (this.#client.isOpen !== false) await (this.#client.close?.() ?? this.#client.quit?.());
  }

  async #connect(untilMs: number): Promise<Context> {
    const join = (): Promise<Context> => {
      this.#opening ??= this.#open().catch((error) => {
        this.#opening = undefined;
        throw error;
      });
      return this.#opening;
    };
    for (;;) {
      try {
        return await this.#silence.run((signal) => this.#requests.retry(join, signal));
      } catch (error) {
        if (!isTransient(error) || systemClock.now() >= untilMs) throw error;
      }
    }
  }

  async #open(): Promise<Context> {
    const [closed, silence] = [this.#closed.signal, this.#silence];
    const backend = await open(this.#client, { ...this.#backendOptions, signal: closed });
    const { warning, warningCode } = backend.properties;
    if (warning && warningCode) warnOnce(warningCode, warning);
    const [host, pid] = [hostname(), process.pid];
    const identity = { holder: `${host}:${pid}`, host, pid };
    const parts = { backend, identity, requests: this.#requests, clock: backgroundClock };
    this.#context = {
      ...parts,
      closed,
      silence,
      tries: new ConcurrencyLimit(LIMITS.operations),
      newShifts: new Shifts(parts),
      movedShifts: new Shifts(parts),
      waiters: new Waiters(parts, silence),
    };
    return this.#context;
  }

  /** Keeps the process alive during a call, and converts its errors to redlock's. */
  async #execute({ resources }: Lock, call: Promise<void>): Promise<void> {
    refProcess();
    try {
      await call;
    } catch (error) {
      throw this.#report(error, resources, 1);
    } finally {
      unrefProcess();
    }
  }

  #report(thrown: unknown, resources: readonly string[], attemptCount: number): Error {
    if (HoldfastError.is(thrown) && SETUP_FAULTS.includes(thrown.code)) return thrown;
    const error = thrown as Error;
    const isLoss = HoldfastError.is(thrown, 'lock-lost', 'session-lost');
    const cause = isLoss ? new ResourceLockedError(error.message) : error;
    const vote =
      cause instanceof ResourceLockedError ? lockedError(resources.length, cause) : cause;
    if (this.listenerCount('error') > 0) this.emit('error', vote);
    return new ExecutionError(NO_QUORUM, this.#repeat(vote, attemptCount), { cause });
  }

  #repeat(vote: Error, count: number): Promise<ExecutionStats>[] {
    return new Array(count).fill(describeAttempt(this.#client, vote));
  }
}

async function closeContext({ backend, newShifts, movedShifts, waiters }: Context): Promise<void> {
  const ends = [newShifts.close(), movedShifts.close(), waiters.close()];
  await waitAtMost(systemClock, CLEAN_UP_MS, Promise.all(ends));
  await backend.close();
}

function leaseOf(lock: Lock): Lease {
  if (lock?.lease instanceof Lease) return lock.lease;
  throw invalidArgument('Expected a lock that `acquire` or `extend` returned in this process.');
}

async function runRenewed<T>(
  lock: Lock,
  routine: Routine<T>,
  term: Settings & { readonly durationMs: number },
): Promise<T> {
  const { lease, token } = lock;
  const [lost, ended] = [new AbortController(), new AbortController()];
  const signal: RedlockAbortSignal = Object.assign(lost.signal, { token, grant: lock });
  const forget = lease.watch((cause) => {
    signal.error = new ExecutionError(NO_QUORUM, [], { cause });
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
  // A failed renewal is reported through the signal.
  renew().catch(() => {});
  try {
    return await routine(signal);
  } finally {
    forget();
    ended.abort();
  }
}
