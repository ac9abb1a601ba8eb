/**
 * `connect` opens the backend that a URL names, and returns a client with all primitives.
 *
 * Only the module of that backend is loaded. A session is opened when a primitive first needs it. After a loss,
 * the next call opens a new one, and its grants have new, higher tokens.
 */

import { hostname } from 'node:os';
// The global `setImmediate` is avoided, because the fake timers of a test may replace it.
import { setImmediate } from 'node:timers';
import { threadId } from 'node:worker_threads';
import { type Backend, type Identity, isTransient } from '../backend/contract.ts';
import {
  type BackendOptions,
  type BackendTarget,
  describeTarget,
  openBackend,
  schemeOf,
} from '../backend/open.ts';
import { abortable, lastingController } from '../base/abort.ts';
import { backoff } from '../base/backoff.ts';
import { type Clock, waitAtMost } from '../base/clock.ts';
import { systemClock, systemRandom } from '../base/node/system.ts';
import { warnOnce } from '../base/node/warn-once.ts';
import type { Random } from '../base/random.ts';
import type { Tracer } from '../base/tracer.ts';
import { type Duration, parseDuration, parseDurationStrict } from '../model/duration.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { checkName, checkText } from '../model/names.ts';
import { checkOptions, ensureNoOptions, type OptionNames } from '../model/options.ts';
import type { AcquireOptions, TryOptions } from './acquire.ts';
import { BackgroundReleases } from './background-releases.ts';
import type { ClientContext } from './context.ts';
import { Drain } from './drain.ts';
import type { Grant } from './grant.ts';
import { type WaitOptions, withLimits } from './limits.ts';
import { type LevelLogger, type Log, retryLogger, toLogFunction } from './log.ts';
import { Barrier } from './primitives/barrier.ts';
import { Cell } from './primitives/cell.ts';
import { Counter } from './primitives/counter.ts';
import { type DistributeOptions, Distribution } from './primitives/distribution/distribution.ts';
import { ensureDurable } from './primitives/durability.ts';
import { Election } from './primitives/election.ts';
import { Group } from './primitives/group.ts';
import {
  cooldown,
  createLock,
  type ForceReleaseOptions,
  forceRelease,
  type GrantFor,
  inspect,
  type LockNames,
  type LockOptions,
  type OptionsFor,
  type QueueReport,
  splitLockOptions,
} from './primitives/lock.ts';
import type {
  ExclusiveOptions,
  Lockable,
  TryResult,
  TryWithLockOptions,
  TtlOptions,
  WithLockOptions,
} from './primitives/lockable.ts';
import { OwnedLocks } from './primitives/owned/owned-locks.ts';
import { ReadWriteLock } from './primitives/read-write-lock.ts';
import { Semaphore } from './primitives/semaphore.ts';
import { Stock } from './primitives/stock.ts';
import { type Transaction, transact } from './primitives/transact.ts';
import { Unique } from './primitives/unique.ts';
import { View } from './primitives/view.ts';
import { Reader } from './reader.ts';
import { Instrumentation, type Observer } from './report/instrumentation.ts';
import { type Rejection, RejectionReporter } from './report/rejections.ts';
import { SummaryReporter } from './report/summaries.ts';
import type { Recurrence } from './schedule/expression.ts';
import { Schedule, type ScheduleOptions } from './schedule/schedule.ts';
import type { ScheduledRun } from './schedule/scheduled-run.ts';
import { isServerless, serverlessError, serverlessScheduleError } from './serverless.ts';
import { Activity } from './session/activity.ts';
import { Requests } from './session/requests.ts';
import {
  closedError,
  parseTtl,
  type SessionOptions,
  Sessions,
  TTL_MS_DEFAULT,
} from './session/sessions.ts';

export interface LockClientOptions extends SessionOptions {
  /**
   * How long `connect` tries again while the backend cannot be reached. Default: one try, which takes up to
   * 10 s.
   */
  readonly waitTimeout?: Duration | undefined;
  /**
   * A prefix for all names, which separates applications on one backend: with `shop/` the lock `a` is `shop/a`.
   * Default none.
   */
  readonly namespace?: string | undefined;
  /** The name of this holder for other clients. Default `host:pid`, and `host:pid:thread` in a worker thread. */
  readonly holder?: string | undefined;
  /**
   * Receives messages about long waits and lost sessions: a function `(level, message, fields) => …`, or a
   * logger with a method for each level, such as pino.
   */
  readonly log?: Log | LevelLogger | undefined;
  /**
   * For long-lived servers: `withLock` returns before the backend has confirmed the release, which saves a
   * round trip. Another client may then find the lock taken for a moment, and `process.exit()` without `close` leaves it
   * to its TTL. Default false.
   */
  readonly releaseInBackground?: boolean | undefined;
  /**
   * For functions that are frozen between requests: the client closes its connections after its last call, and refuses
   * work in the background, such as schedules. Default: true on AWS Lambda and Vercel.
   */
  readonly serverless?: boolean | undefined;
  /** Receives a span for each acquire and each hold; see `holdfast/opentelemetry`. */
  readonly tracer?: Tracer | undefined;
  /** Hooks for each acquire, renewal and release; see `holdfast/metrics`. */
  readonly observer?: Observer | undefined;
  /** Options of the backend that the URL names; see the documentation of the backend. */
  readonly backend?: BackendOptions | undefined;
  /** For tests; see `holdfast/testing`. Default: the machine's clock. */
  readonly clock?: Clock | undefined;
  /** @internal */
  readonly random?: Random | undefined;
}

const CLIENT_OPTIONS: OptionNames<LockClientOptions> = {
  waitTimeout: true,
  ttl: true,
  drift: 'number',
  namespace: 'string',
  holder: 'string',
  health: true,
  watchdog: 'boolean',
  releaseInBackground: 'boolean',
  serverless: 'boolean',
  log: true,
  tracer: true,
  observer: true,
  backend: true,
  clock: true,
  random: true,
};
/** The longest total time that `close` waits, first for the releases and then for the backend. */
const CLOSE_MS_MAX = 1_500;

/**
 * Connects to a lock backend, and returns a client for locks, elections, semaphores, and simple schedules. The target can be a
 * URL, a directory, a `pg` pool, a Redis client, or an open backend. `close` only closes what `connect` opened.
 *
 * The type allows `undefined` so that you can pass an environment variable directly. If it isn't set, this throws
 * `invalid-argument`.
 *
 * @example const locks = await connect('redis://localhost');
 */
export async function connect(
  target: BackendTarget | Backend | undefined,
  options: LockClientOptions = {},
): Promise<LockClient> {
  if (typeof (target as Backend)?.followRecords !== 'function')
    return await connectWith(target as BackendTarget, options, openBackend);
  checkClientOptions(options);
  return new LockClient(target as Backend, options);
}

/** Like `connect`, with the function that opens the target. @internal */
export async function connectWith(
  target: BackendTarget,
  options: LockClientOptions,
  openTarget: typeof openBackend,
): Promise<LockClient> {
  checkClientOptions(options);
  if (isServerless(options) && schemeOf(target) === 'file')
    throw serverlessError('a directory', 'each instance has its own, so use PostgreSQL or Redis');
  const backend = await openWithRetry(target, options, openTarget);
  const { warning, warningCode } = backend.properties;
  if (warning && warningCode && !options.log) warnOnce(warningCode, warning);
  else if (warning) toLogFunction(options.log)('warn', warning, { isAboutSetup: true });
  return new LockClient(backend, options, { ownsBackend: true });
}

/** @internal */
export function checkClientOptions(options: LockClientOptions): void {
  checkOptions(options, CLIENT_OPTIONS);
  const { ttl = TTL_MS_DEFAULT, drift = 0, health = {}, namespace = '', holder = '' } = options;
  parseTtl(ttl);
  if (drift >= 0.5) throw invalidArgument('drift: expected a fraction from 0 to below 0.5');
  checkOptions(health, { healthy: 'function', loopLag: true });
  parseDuration(health.loopLag ?? 0, 'loopLag');
  checkText(namespace, 'namespace');
  checkText(holder, 'holder');
  toLogFunction(options.log);
  if (options.releaseInBackground && isServerless(options))
    throw serverlessError('releaseInBackground', 'leave it out, or locks would stay taken');
}

async function openWithRetry(
  target: BackendTarget,
  options: LockClientOptions,
  openTarget: typeof openBackend,
): Promise<Backend> {
  const { clock = systemClock, random = systemRandom, tracer, waitTimeout } = options;
  const problem = `cannot connect to ${describeTarget(target)}`;
  const log = toLogFunction(options.log);
  const logRetry = retryLogger(clock, log, `${problem}, trying again`);
  const requests = new Requests(clock, random, log);
  let isOpening = true;
  const onRetry = (error: unknown): void => {
    requests.lastFailure = error;
    if (isOpening) logRetry(error);
  };
  const open = async (signal: AbortSignal): Promise<Backend> => {
    for (let attempt = 0; ; attempt++) {
      const parts = { clock, random, ...(tracer && { tracer }), ...options.backend, signal };
      const opening = openTarget(target, parts, onRetry);
      try {
        return await abortable(opening, signal);
      } catch (error) {
        // Closes a backend that opens after the time limit.
        opening.then((late) => late.close()).catch(() => {});
        if (waitTimeout === undefined || signal.aborted || !isTransient(error)) throw error;
        onRetry(error);
      }
      await backoff({ clock, random }, attempt, undefined, signal);
    }
  };
  const context = {
    clock,
    requests,
    closed: new AbortController().signal,
    closing: () => undefined,
  };
  try {
    return await withLimits(
      context,
      { waitTimeout, signal: (options.backend as WaitOptions)?.signal },
      open,
    );
  } catch (error) {
    if (!isTransient(error)) throw error;
    const { code, message, cause } = error as HoldfastError;
    throw new HoldfastError(code, `${problem}: ${message}`, { cause });
  } finally {
    isOpening = false;
  }
}

export interface CloseOptions {
  /**
   * How long to wait for running work: until locks are neither held nor awaited. Meanwhile no new
   * scheduled run starts, and the work of leaders and distributions gets its signal. `lead` returns only after the drain, so give it
   * `within` if it runs under another lock. Default: no wait.
   */
  readonly drain?: Duration | undefined;
}

/** A client of one backend, with a method for each primitive. `connect` creates it. */
export class LockClient implements AsyncDisposable {
  /** The backend that keeps the locks. Its names and keys include the namespace. @beta */
  readonly backend: Backend;
  readonly identity: Identity;
  /** Locks by name and owner, which any process can renew or release. @beta */
  readonly ownedLocks: OwnedLocks;
  readonly #schedules = new Map<string, Schedule>();
  readonly #ownsBackend: boolean;
  readonly #rejections: RejectionReporter;
  readonly #context: ClientContext;
  readonly #calls = lastingController();
  #closing: Promise<void> | undefined;
  /** Settles after `#closing`; see `ClientContext.closing`. */
  #afterClose: Promise<void> | undefined;

  /** With `ownsBackend`, closing the client also closes the backend. @internal */
  constructor(
    backend: Backend,
    options: LockClientOptions,
    { ownsBackend = false }: { readonly ownsBackend?: boolean } = {},
  ) {
    const { clock = systemClock, random = systemRandom, namespace = '' } = options;
    this.backend = backend;
    this.#ownsBackend = ownsBackend;
    const { tracer, observer } = options;
    const host = hostname();
    const holder = options.holder ?? `${host}:${process.pid}${threadId ? `:${threadId}` : ''}`;
    this.identity = { holder, host, pid: process.pid };
    const log = toLogFunction(options.log);
    const isTraced = Boolean(tracer && backend.properties.canSendTraces);
    const requests = new Requests(clock, random, log, { isTraced });
    const backgroundReleases = options.releaseInBackground ? new BackgroundReleases() : undefined;
    const shared = {
      backend,
      clock,
      random,
      namespace,
      log,
      requests,
      identity: this.identity,
      isServerless: isServerless(options),
      backgroundReleases,
      reader: new Reader(backend, requests, backgroundReleases),
      drain: new Drain(),
      instrumentation:
        tracer || observer
          ? new Instrumentation({ clock, backend: backend.properties.name, tracer, observer })
          : undefined,
      closed: this.#calls.signal,
      closing: () => this.#afterClose,
    };
    const sessions = new Sessions(shared, options);
    this.#context = { ...shared, sessions, summaries: new SummaryReporter(shared, sessions) };
    this.#rejections = new RejectionReporter(this.#context);
    this.ownedLocks = new OwnedLocks(this.#context);
    if (shared.isServerless && ownsBackend && backend.disconnect) {
      requests.activity = new Activity(() => this.#disconnectIfUnused());
      backend.disconnect();
    }
  }

  /** The inner parts of the client. The commands, the console and witnesses need them beside the primitives. @internal */
  get context(): ClientContext {
    return this.#context;
  }

  /**
   * Runs `callback` while holding a lock, and releases the lock afterward. The lock is renewed in the background, and waiters
   * get it in FIFO order. Pass `grant.token` or the whole grant to a guard, so that a stale holder can't write.
   *
   * Throws `lock-lost` if the lock was lost before the callback finished, because another holder may have run at the same
   * time. Locks aren't reentrant, so a nested call for the same lock fails with `deadlock` after 10 seconds.
   *
   * @example await locks.withLock('report', ({ token, signal }) => render(token, signal), { waitTimeout: '5s' });
   */
  async withLock<T, Names extends LockNames = LockNames>(
    names: Names,
    callback: (grant: GrantFor<Names>) => T | Promise<T>,
    options?: OptionsFor<Names, WithLockOptions>,
  ): Promise<T> {
    const [lockOptions, callOptions] = splitLockOptions<WithLockOptions>(options);
    return await this.createLock(names, lockOptions).run(callback, callOptions);
  }

  /**
   * Like `withLock`, but skips the callback instead of waiting if the lock is taken.
   *
   * @example const { ran } = await locks.tryWithLock('cleanup', () => deleteOldRows());
   */
  async tryWithLock<T, Names extends LockNames = LockNames>(
    names: Names,
    callback: (grant: GrantFor<Names>) => T | Promise<T>,
    options?: OptionsFor<Names, TryWithLockOptions>,
  ): Promise<TryResult<T>> {
    const [lockOptions, callOptions] = splitLockOptions<TryWithLockOptions>(options);
    return await this.createLock(names, lockOptions).tryRun(callback, callOptions);
  }

  /**
   * Waits for a lock and returns its grant. The lock is renewed in the background until you release it, so prefer `withLock`,
   * which can't forget to. Throws `not-acquired` if `waitTimeout` runs out.
   *
   * @example
   * const lock = await locks.acquire('report');
   * try {
   *   await render(lock.token, lock.signal);
   * } finally {
   *   await lock.release();
   * }
   */
  async acquire<Names extends LockNames>(
    names: Names,
    options?: OptionsFor<Names, AcquireOptions>,
  ): Promise<GrantFor<Names>> {
    const [lockOptions, callOptions] = splitLockOptions<AcquireOptions>(options);
    return await this.createLock(names, lockOptions).acquire(callOptions);
  }

  /**
   * Like `acquire`, but returns `undefined` instead of waiting if the lock is taken.
   *
   * @example const lock = await locks.tryAcquire('report');
   */
  async tryAcquire<Names extends LockNames>(
    names: Names,
    options?: OptionsFor<Names, TryOptions>,
  ): Promise<GrantFor<Names> | undefined> {
    const [lockOptions, callOptions] = splitLockOptions<TryOptions>(options);
    return await this.createLock(names, lockOptions).tryAcquire(callOptions);
  }

  /**
   * Shows who holds a lock and who's waiting for it. The result may be outdated by the time you read it.
   *
   * @example const { holder, waiters } = await locks.inspect('report');
   */
  inspect(name: string, options?: WaitOptions): Promise<QueueReport> {
    return inspect(this.#context, name, options);
  }

  /**
   * Takes a lock away from its holders, whose signals abort with the reason `broken`. Returns false if nobody holds it.
   *
   * @example await locks.forceRelease('report', { reason: 'stuck since noon' });
   */
  forceRelease(name: string, options: ForceReleaseOptions): Promise<boolean> {
    return forceRelease(this.#context, name, options);
  }

  /**
   * Limits something to at most once per `time`, such as `'1h'`. Returns true if the lock was free, and keeps it held for
   * that long, even if the process exits. The lock then belongs to the owner `cooldown` in `ownedLocks`. If the call throws,
   * the lock is released.
   * @beta
   */
  async cooldown(name: string, time: string, options: TryOptions = {}): Promise<boolean> {
    return await cooldown(this.createLock(checkName(name, this.#context.namespace)), time, options);
  }

  /** Guards use this to take locks, because they can't import the client's code. @internal */
  createLock<Names extends LockNames>(
    names: Names,
    options?: LockOptions,
  ): Lockable<GrantFor<Names>> {
    return createLock(this.#context, names, options) as Lockable<GrantFor<Names>>;
  }

  /**
   * Elects one leader among the processes that use this name. If the leader crashes or freezes, another process takes over.
   *
   * @example await locks.election('poller').lead(({ signal }) => pollUntilAborted(signal));
   */
  election(name: string, options: ExclusiveOptions = {}): Election {
    return new Election(name, this.#context, options);
  }

  /**
   * Returns a lock that's held by many readers or by one writer.
   *
   * @example await locks.readWriteLock('catalog').withReadLock(() => exportCatalog());
   */
  readWriteLock(name: string, options: TtlOptions = {}): ReadWriteLock {
    return new ReadWriteLock(name, this.#context, checkTtl(options));
  }

  /**
   * Limits how many callbacks run at once across all processes. Before you lower `permits`, stop every process that may hold
   * one, because guards can't reject the stale holder of a permit that no longer exists.
   *
   * @example await locks.semaphore('encoders', 2).run(() => encode(video));
   */
  semaphore(name: string, permits: number, options: TtlOptions = {}): Semaphore {
    return new Semaphore(name, permits, this.#context, checkTtl(options));
  }

  /** A barrier that one process closes and opens for all others. @beta */
  barrier(name: string, ...none: []): Barrier {
    ensureNoOptions('barrier', none);
    return new Barrier(name, this.#context);
  }

  /** A shared counter. Each change is applied once, even if its answer is lost. @beta */
  counter(name: string): Counter {
    ensureDurable(this.backend, 'counter');
    return new Counter(name, this.#context);
  }

  /**
   * A counter that never falls below zero. It hands out shares. A process takes units from its share without asking the
   * backend, even offline.
   * @beta
   */
  stock(name: string): Stock {
    ensureDurable(this.backend, 'stock');
    return new Stock(name, this.#context);
  }

  /** The present members of a group, with events when members join, leave or fail. @beta */
  group(name: string, options: TtlOptions = {}): Group {
    return new Group(name, this.#context, checkTtl(options));
  }

  /**
   * Shares `names` evenly among the replicas that call this with the same `name`. Each name runs on one replica that lists
   * it, under a lock. The work should run until the signal of its grant aborts, and starts again after a pause if it ends
   * earlier.
   * @beta
   */
  distribute(
    name: string,
    names: Iterable<string>,
    callback: (name: string, grant: Grant) => unknown,
    options: DistributeOptions = {},
  ): Distribution {
    if (this.#context.isServerless)
      throw serverlessError(`the distribution "${name}"`, 'run it on a server');
    return new Distribution(name, this.#context, { names, callback, options });
  }

  /** A permanent unique claim, such as a user name. @beta */
  unique(name: string): Unique {
    ensureDurable(this.backend, 'unique');
    return new Unique(name, this.#context);
  }

  /**
   * Runs `callback` on a cron expression or an interval, on one replica at a time. If that replica crashes, another replica takes
   * the run over with a higher fencing token. For retries, history, and manual runs, use `holdfast.schedule`.
   *
   * @example locks.schedule('report', '0 3 * * *', (run) => sendReport(run.scheduledAt), { timeZone: 'Europe/Berlin' });
   */
  schedule(
    name: string,
    when: Recurrence,
    callback: (run: ScheduledRun) => unknown,
    options: ScheduleOptions = {},
  ): Schedule {
    if (this.#context.isServerless) throw serverlessScheduleError(name);
    if (this.#closing || this.#context.drain.signal.aborted) throw closedError();
    if (this.#schedules.get(name)?.isStopped === false)
      throw invalidArgument(
        `this client already has a schedule named "${name}". Stop that one first`,
      );
    const schedule = new Schedule(this.#context, { name, when, callback, options });
    this.#schedules.set(name, schedule);
    void schedule.ended.then(
      () => this.#schedules.get(name) === schedule && this.#schedules.delete(name),
    );
    return schedule;
  }

  /** A local copy of the keys below a prefix, kept up to date. It must be closed. @beta */
  view(prefix: string): View {
    return new View(prefix, this.#context);
  }

  /** One key below the namespace, which many processes can update. @beta */
  cell(key: string): Cell {
    ensureDurable(this.backend, 'cell');
    return new Cell(key, this.#context);
  }

  /** Reads and writes keys below the namespace in one atomic transaction; see `Transaction`. @beta */
  async transact<T>(
    callback: (transaction: Transaction) => T | Promise<T>,
    options: WaitOptions = {},
  ): Promise<T> {
    ensureDurable(this.backend, 'transact');
    return await transact(this.#context, callback, options);
  }

  /**
   * A guard calls this for each refusal. Records refused stale holders at the backend for a
   * day, so that the console can show them. The guard does not wait for it.
   * @internal
   */
  readonly reportRejection = (rejection: Rejection): void => this.#rejections.report(rejection);

  /**
   * Releases all locks and disconnects. With `drain`, it first waits that long for running callbacks. Closing takes at most 2
   * more seconds, and if the backend doesn't respond by then, the locks expire by themselves.
   *
   * @example await locks.close({ drain: '15s' });
   */
  close(options: CloseOptions = {}): Promise<void> {
    checkOptions(options, { drain: true });
    const drainMs = parseDurationStrict(options.drain ?? 0, 'drain');
    if (drainMs > 0 && !this.#closing) return this.#drain(drainMs).then(() => this.close());
    if (!this.#closing) {
      this.#closing = this.#close();
      this.#afterClose = this.#closing
        .then(nextTurn, nextTurn)
        .then(this.#context.drain.ended.resolve);
    }
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Waits as `close` does, but locks can still be taken afterwards. @internal */
  async drain(drainMs: number): Promise<void> {
    await this.#drain(drainMs);
    this.#context.drain.ended.resolve();
  }

  #disconnectIfUnused(): void {
    const { sessions } = this.#context;
    sessions.dropIdle();
    // `close` still has requests to send, and then closes the backend.
    if (sessions.live.length === 0 && !this.#closing) this.backend.disconnect!();
  }

  async #drain(drainMs: number): Promise<void> {
    const { clock, drain, log } = this.#context;
    const idle = drain.begin().then(() => true);
    if (await waitAtMost(clock, drainMs, idle)) return;
    log('warn', `work still runs after the drain of ${drainMs} ms, and loses its locks`, {});
  }

  async #close(): Promise<void> {
    // `#closing` must be set before any listener runs.
    await Promise.resolve();
    const { clock, drain, sessions } = this.#context;
    const untilMs = clock.now() + CLOSE_MS_MAX;
    const handovers = [...drain.handovers].map((handOver) => handOver());
    if (handovers.length > 0)
      await waitAtMost(clock, CLOSE_MS_MAX / 2, Promise.allSettled(handovers));
    await waitAtMost(
      clock,
      untilMs - clock.now(),
      Promise.allSettled([this.#rejections.close(), sessions.close()]),
    );
    this.#calls.abort(closedError());
    if (this.#ownsBackend) await waitAtMost(clock, untilMs - clock.now(), this.backend.close());
  }
}

function checkTtl(options: TtlOptions): TtlOptions {
  checkOptions(options, { ttl: true });
  return options;
}

/** Resolves after the callbacks of all promises that have settled. */
function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
