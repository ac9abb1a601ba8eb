/**
 * `connect` opens the engine that a URL names, and returns a client with all recipes.
 *
 * Only the module of that engine is loaded. A session is opened when a recipe first needs it. After a loss,
 * the next call opens a new one, and its grants have new, higher tokens.
 */

import { hostname } from 'node:os';
// Not the global function, which the fake timers of a test may replace.
import { setImmediate } from 'node:timers';
import { linkAbort } from '../base/abort.ts';
import { backOff } from '../base/backoff.ts';
import type { Bytes } from '../base/bytes.ts';
import type { Clock } from '../base/clock.ts';
import { refProcess, systemClock, systemRandom, unrefProcess } from '../base/node/system.ts';
import type { Random } from '../base/random.ts';
import type { Tracer } from '../base/tracer.ts';
import { withoutCredentials } from '../base/url.ts';
import type { Kv } from '../kv/contract.ts';
import type { EtcdOptions } from '../kv/etcd/config.ts';
import type { PostgresUrlOptions } from '../engine/postgres/open.ts';
import { type Duration, parseDuration, parseDurationStrict } from '../model/duration.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { checkOptions, type OptionNames, refuseOptions } from '../model/options.ts';
import type { Token } from '../model/token.ts';
import type { FileUrlOptions } from '../engine/directory/open.ts';
import { openEngine } from '../engine/open.ts';
import { type Authority, type Identity, isTransient } from './recipes/authority/authority.ts';
import { type Refusal, RefusalReporter } from './refusals.ts';
import { reportStale, type StaleOptions, type StaleReport } from './stale.ts';
import { Barrier } from './recipes/barrier.ts';
import {
  type ClientContext,
  retryLogger,
  withSession,
  withWaitOptions,
} from './context.ts';
import { Drain } from './drain.ts';
import { Interruption, type WaitOptions, withTimeout } from './limits.ts';
import { type LevelLogger, type Log, toLogFunction } from './log.ts';
import { Counter } from './recipes/counter.ts';
import { Election } from './recipes/election.ts';
import type { Grant } from './grant.ts';
import { Group } from './recipes/group.ts';
import { Instrumentation, type Observer } from './instrumentation.ts';
import type { TtlOptions } from './recipes/lockable.ts';
import { Lock, type LockOptions } from './recipes/lock.ts';
import { MultiLock } from './recipes/multi-lock.ts';
import { ReadWriteLock } from './recipes/read-write-lock.ts';
import { type ResumeOptions, releaseDetached, renewDetached, resume } from './recipes/resume.ts';
import { Semaphore } from './recipes/semaphore.ts';
import type { HealthCheck } from './session/health.ts';
import { TTL_MS_DEFAULT } from './session/options.ts';
import { Session } from './session/session.ts';
import type { DeadlineGuard } from './session/watchdog.ts';
import { Stock } from './recipes/stock.ts';
import { Cell, type Transaction, transact } from './recipes/transact.ts';
import { Unique } from './recipes/unique.ts';
import { View } from './recipes/view.ts';
import type { Recurrence } from './schedule/expression.ts';
import type { Schedule } from './schedule/schedule.ts';
import { type ScheduleOptions, Scheduler } from './schedule/scheduler.ts';
import { Schedules } from './schedule/schedules.ts';
import type { Job } from './schedule/tick.ts';

export interface ClientOptions {
  /**
   * How long `connect` tries again while the authority cannot be reached. Default: one try, which takes up to
   * 10 s.
   */
  readonly wait?: Duration | undefined;
  /** How long the locks of this client stay taken after it crashes or loses its connection. Default 10 s. */
  readonly ttl?: Duration | undefined;
  /** The largest difference in speed between the clocks of this process and the authority. Default 0.05 (5 %). */
  readonly drift?: number | undefined;
  /**
   * A prefix for all names, which separates applications on one authority: with `shop/` the lock `a` is `shop/a`.
   * Default none.
   */
  readonly namespace?: string | undefined;
  /** The name of this holder for other clients. Default `host:pid`. */
  readonly holder?: string | undefined;
  /** The lease is renewed only while this check succeeds. */
  readonly health?: HealthCheck | undefined;
  /** Ends the process at the deadline if its event loop is blocked. Default false. */
  readonly watchdog?: boolean | undefined;
  /**
   * Receives messages about long waits and lost sessions: a function `(level, message, fields) => …`, or a
   * logger with a method for each level, such as pino.
   */
  readonly log?: Log | LevelLogger | undefined;
  /** Receives a span for each acquire and each hold; see `holdfast/opentelemetry`. */
  readonly tracer?: Tracer | undefined;
  /** Hooks for each acquire, renewal and release; see `holdfast/metrics`. */
  readonly observer?: Observer | undefined;
  /** Options of the engine that the URL names; see the documentation of the engine. */
  readonly engine?: FileUrlOptions | EtcdOptions | PostgresUrlOptions | undefined;
  readonly clock?: Clock | undefined;
  readonly random?: Random | undefined;
}

const CLIENT_OPTIONS: OptionNames<ClientOptions> = {
  wait: true,
  ttl: true,
  drift: 'number',
  namespace: 'string',
  holder: 'string',
  health: true,
  watchdog: 'boolean',
  log: true,
  tracer: true,
  observer: true,
  engine: true,
  clock: true,
  random: true,
};
/** The longest total time that `close` waits, first for the releases and then for the engine. */
const CLOSE_MS_MAX = 1_500;
/** With this many sessions, the unused ones are closed. */
const SESSIONS_MAX = 8;

/**
 * Returns a client for a URL, a path or an open engine. `close` closes the engine only if `connect` opened it.
 * The type allows `undefined`, so that you can pass a variable of the environment; a missing one is `invalid-argument`.
 */
export async function connect(
  urlOrEngine: string | URL | Kv | undefined,
  options: ClientOptions = {},
): Promise<Client> {
  const target = (urlOrEngine as Partial<URL>)?.href ?? (urlOrEngine as string | Kv);
  checkOptions(options, CLIENT_OPTIONS);
  parseDurationStrict(options.ttl ?? TTL_MS_DEFAULT, 'ttl');
  checkOptions(options.health ?? {}, { healthy: 'function', loopLag: true });
  toLogFunction(options.log);
  if (target === '' || (typeof target !== 'string' && typeof target?.grantLease !== 'function')) {
    const hint =
      typeof target === 'object' ? ' A pool of pg needs openPostgresEngine({ pool })' : '';
    const text = `connect: expected a URL, a path or an engine, got ${target === '' ? '""' : target}; is a setting missing?${hint}`;
    throw invalidArgument(text);
  }
  if (typeof target !== 'string') return new Client(target, options);
  return new Client(await openWithRetry(target, options), options, { ownsEngine: true });
}

async function openWithRetry(url: string, options: ClientOptions): Promise<Kv> {
  const { clock = systemClock, random = systemRandom, tracer, wait } = options;
  const limit = new Interruption().limit(clock, { wait });
  const text = `cannot connect to ${withoutCredentials(url)}, trying again`;
  const logRetry = retryLogger(clock, toLogFunction(options.log), text);
  let isOpening = true;
  const onRetry = (error: unknown): void => {
    if (!isOpening) return;
    limit.lastError = error;
    logRetry(error);
  };
  const { signal, controller, unlink } = linkAbort((options.engine as EtcdOptions)?.signal);
  // Aborts the pending attempt, which would keep the process running.
  limit.onInterrupt(() => controller.abort());
  try {
    for (let attempt = 0; ; attempt++) {
      const parts = { clock, random, ...(tracer && { tracer }), ...options.engine, signal };
      const opening = openEngine(url, parts, onRetry);
      try {
        return await limit.race(opening);
      } catch (error) {
        // Closes an engine that opens after the time limit.
        opening.then((late) => late.close()).catch(() => {});
        if (wait === undefined || limit.interrupted || !isTransient(error)) throw error;
        onRetry(error);
      }
      await limit.race(backOff({ clock, random }, attempt));
    }
  } catch (error) {
    throw isTransient(error) ? notConnectedError(url, error as HoldfastError) : error;
  } finally {
    isOpening = false;
    unlink();
    limit.dispose();
  }
}

function notConnectedError(url: string, { code, message, cause }: HoldfastError): HoldfastError {
  const text = `cannot connect to ${withoutCredentials(url)}: ${message}`;
  return new HoldfastError(code, text, { cause });
}

export interface CloseOptions {
  /**
   * How long to wait for running work: until ticks have ended, and locks are neither held nor awaited. Meanwhile no new
   * tick starts, and the signal of a leader's work aborts. Default: no wait.
   */
  readonly drain?: Duration | undefined;
}

export interface ClientStats {
  /** The number of live sessions: one for each TTL in use. */
  readonly sessions: number;
  /** The number of keys held on them: one for a lock, several for a multi-lock. */
  readonly holdings: number;
}

/** What `connect` returns. */
export class Client implements AsyncDisposable {
  /** The engine, for direct access to keys, leases and watches. Its watches do not keep the process running. */
  readonly engine: Kv;
  readonly identity: Identity;
  /** Shows and controls all schedules of the namespace. */
  readonly schedules: Schedules;
  readonly #scheduler: Scheduler;
  readonly #authority: Authority;
  readonly #options: ClientOptions;
  readonly #ownsEngine: boolean;
  /** The sessions by TTL in ms, including those that are being opened. */
  readonly #sessions = new Map<number, Session | Promise<Session>>();
  /** Lost sessions whose leases may still exist. */
  readonly #lostSessions = new Set<Session>();
  readonly #refusals: RefusalReporter;
  readonly #context: ClientContext;
  /** For each call in progress, the function that makes it fail. */
  readonly #calls = new Set<(error: unknown) => void>();
  #closing: Promise<void> | undefined;
  /** Settles after `#closing`; see `ClientContext.closing`. */
  #closed: Promise<void> | undefined;
  /** `close` has finished waiting for the sessions. From then on, new calls fail immediately. */
  #areSessionsClosed = false;

  /** `ownsEngine`: `close` closes the engine, too. @internal */
  constructor(
    engine: Kv,
    options: ClientOptions,
    { ownsEngine = false }: { readonly ownsEngine?: boolean } = {},
  ) {
    const { clock = systemClock, random = systemRandom, namespace = '' } = options;
    this.engine = engine;
    this.#options = options;
    this.#ownsEngine = ownsEngine;
    this.#authority = { engine, clock, random, namespace };
    this.#refusals = new RefusalReporter(this.#authority);
    const { tracer, observer } = options;
    const backend = engine.capabilities.name;
    const host = hostname();
    this.identity = { holder: options.holder ?? `${host}:${process.pid}`, host, pid: process.pid };
    this.#context = {
      authority: this.#authority,
      identity: this.identity,
      drain: new Drain(),
      log: toLogFunction(options.log),
      instrumentation:
        tracer || observer ? new Instrumentation({ clock, backend, tracer, observer }) : undefined,
      session: (ttl) => this.#sessionFor(ttl),
      beginCall: (fail) => this.#beginCall(fail),
      closing: () => this.#closed,
    };
    this.#scheduler = new Scheduler(this.#context);
    this.schedules = new Schedules(this.#context, this.#scheduler);
  }

  /** A fair lock: first come, first served. */
  lock(name: string, options: LockOptions = {}): Lock {
    return new Lock(name, this.#context, options);
  }

  election(name: string, options: TtlOptions = {}): Election {
    return new Election(name, this.#context, checkTtl(options));
  }

  /** Many readers or one writer. Does not exclude a `lock` of the same name. */
  readWriteLock(name: string, options: TtlOptions = {}): ReadWriteLock {
    return new ReadWriteLock(name, this.#context, checkTtl(options));
  }

  /**
   * At most `permits` holders at a time. Before you lower this number, end all processes that may hold a permit: guards
   * cannot refuse stale holders of a removed permit.
   */
  semaphore(name: string, permits: number, options: TtlOptions = {}): Semaphore {
    return new Semaphore(name, permits, this.#context, checkTtl(options));
  }

  /** Acquires several locks at once, all or nothing. */
  locks(names: readonly string[], options: TtlOptions = {}): MultiLock {
    return new MultiLock(names, this.#context, checkTtl(options));
  }

  /** A barrier that one process closes and opens for all others. */
  barrier(name: string, ...none: []): Barrier {
    refuseOptions('barrier', none);
    return new Barrier(name, this.#context);
  }

  counter(name: string): Counter {
    return new Counter(name, this.#context);
  }

  /**
   * A counter that never falls below zero. It hands out shares. A process takes units from its share without asking the
   * authority, even offline.
   */
  stock(name: string): Stock {
    return new Stock(name, this.#context);
  }

  /** The present members of a group, with events when members join, leave or fail. */
  group(name: string, options: TtlOptions = {}): Group {
    return new Group(name, this.#context, checkTtl(options));
  }

  /** A permanent unique claim, such as a user name. */
  unique(name: string): Unique {
    return new Unique(name, this.#context);
  }

  /**
   * Runs `job` at the moments of a cron expression or an interval, once for all processes that have this schedule, until the client
   * closes.
   */
  schedule(name: string, when: Recurrence, job: Job, options: ScheduleOptions = {}): Schedule {
    return this.#scheduler.add(name, when, job, options);
  }

  /** A local copy of the keys below a prefix, kept up to date. It must be closed. */
  view(prefix: string | Bytes): View {
    return new View(prefix, this.#context);
  }

  /** One key below the namespace, with compare-and-set. */
  cell(key: string): Cell {
    return new Cell(key, this.#context);
  }

  /** Reads and writes keys below the namespace in one atomic transaction; see `Transaction`. */
  transact<T>(
    work: (transaction: Transaction) => T | Promise<T>,
    options: WaitOptions = {},
  ): Promise<T> {
    return transact(this.#context, work, options);
  }

  /** Returns the session of this client with the default TTL, or a new one after a loss. @internal */
  session(options: WaitOptions = {}): Promise<Session> {
    const retry = { runsWhileUnhealthy: true };
    return withWaitOptions(this.#context, options, (interruption) =>
      withSession(this.#context, retry, interruption, async (session) => session),
    );
  }

  /**
   * Resumes a grant from `grant.detach()` or `holdfast take`, with the same token. The text works only once. Errors:
   * `grant-lost` if the lock was released or lost, or was resumed with this text before; `token-invalid`, `wrong-lock`.
   */
  resume(text: string, options?: ResumeOptions): Promise<Grant> {
    return resume(this.#context, text, options);
  }

  /** Renews a detached grant for its whole TTL, and returns that TTL in ms. Errors: as with `resume`. */
  renewDetached(text: string, options?: WaitOptions): Promise<number> {
    return renewDetached(this.#context, text, options);
  }

  /** Releases a detached grant, even if the store is full. Errors: as with `resume`. */
  releaseDetached(text: string, options?: WaitOptions): Promise<void> {
    return releaseDetached(this.#context, text, options);
  }

  #beginCall(fail: (error: unknown) => void): () => void {
    if (this.#areSessionsClosed) {
      fail(closedError());
      return () => {};
    }
    this.#calls.add(fail);
    refProcess();
    return () => {
      if (this.#calls.delete(fail)) unrefProcess();
    };
  }

  /** Returns the session synchronously if it is open. */
  #sessionFor(ttl: Duration = this.#options.ttl ?? TTL_MS_DEFAULT): Session | Promise<Session> {
    const ttlMs = parseDurationStrict(ttl, 'ttl');
    // While the client closes, this opens nothing. It fails once the existing sessions are closed.
    if (this.#closing) return this.#openWithinClient(ttlMs);
    const known = this.#sessions.get(ttlMs);
    if (known instanceof Promise || known?.alive) return known;
    this.#closeIdle();
    const opening = this.#openWithinClient(ttlMs).then(
      (session) => {
        this.#sessions.set(ttlMs, session);
        return session;
      },
      (error) => {
        this.#sessions.delete(ttlMs);
        throw error;
      },
    );
    this.#sessions.set(ttlMs, opening);
    return opening;
  }

  #closeIdle(): void {
    const ownTtlMs = parseDuration(this.#options.ttl ?? TTL_MS_DEFAULT, 'ttl');
    for (const [ttlMs, session] of this.#sessions) {
      if (this.#sessions.size < SESSIONS_MAX) return;
      if (ttlMs === ownTtlMs || session instanceof Promise || !session.idle) continue;
      this.#sessions.delete(ttlMs);
      void session.close();
    }
  }

  get #openedSessions(): Session[] {
    return [...this.#sessions.values()].filter((one) => one instanceof Session);
  }

  /** Concurrent calls share one request. After a failure, the next call tries again. */
  #openWithinClient(ttlMs: number): Promise<Session> {
    return withWaitOptions(this.#context, {}, async (interruption) => {
      interruption.throwIfInterrupted();
      if (this.#closing) return await interruption.race(new Promise<never>(() => {}));
      const opening = this.#openSession(ttlMs);
      // Closes a session that was opened after the client was closed.
      opening.then((session) => this.#closing && session.close()).catch(() => {});
      return await interruption.race(opening);
    });
  }

  async #openSession(ttl: number): Promise<Session> {
    const { drift, health, watchdog } = this.#options;
    const session = await Session.open(this.#authority, {
      ttl,
      drift,
      health,
      wasUnhealthy: [...this.#lostSessions].some(({ lossReason }) => lossReason === 'unhealthy'),
      identity: this.identity,
      startWatchdog: watchdog ? startWatchdog : undefined,
      log: this.#context.log,
    });
    session.onLoss(() => session.lossReason !== 'closed' && this.#lostSessions.add(session));
    // Closes the lost sessions, because their claims could block those of the new session.
    const endingLost = [...this.#lostSessions].map((lost) => lost.closeExpired());
    this.#lostSessions.clear();
    // Some engines detect the end of a process, and can then free its locks immediately. This is awaited because the
    // process may end directly after its first acquire. After a failure the locks are free after the TTL.
    await Promise.allSettled([this.engine.bindLease?.(session.id), ...endingLost]);
    return session;
  }

  stats(): ClientStats {
    const sessions = this.#openedSessions.filter((session) => session.alive);
    const holdings = sessions.reduce((sum, session) => sum + session.holdings, 0);
    return { sessions: sessions.length, holdings };
  }

  /**
   * Call this with the guard's mark if a guard refuses a fresh grant. If the authority has lost a part of its history,
   * and the mark is `trusted`, it raises its tokens. Acquire again afterwards. Errors: `era-regressed`.
   */
  reportStale(mark: Token, options?: StaleOptions): Promise<StaleReport> {
    return reportStale(this.#authority, mark, this.identity, options);
  }

  /**
   * A value for the option `onRefuse` of any guard. Records refused stale holders at the authority for a
   * day, so that the console can show them. The guard does not wait for it.
   */
  readonly reportRefusal = (refusal: Refusal): void => this.#refusals.report(refusal);

  /**
   * Releases all grants, ends the sessions, and closes the engine if `connect` opened it. Takes at most 2 s
   * after the drain. If the authority does not answer in this time, the leases expire by themselves.
   */
  close(options: CloseOptions = {}): Promise<void> {
    checkOptions(options, { drain: true });
    const drainMs = parseDurationStrict(options.drain ?? 0, 'drain');
    if (drainMs > 0 && !this.#closing) return this.#drain(drainMs).then(() => this.close());
    if (!this.#closing) {
      this.#closing = this.#close();
      this.#closed = this.#closing
        .then(nextTurn, nextTurn)
        .then(this.#context.drain.closed.resolve);
    }
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #drain(drainMs: number): Promise<void> {
    const { authority, drain, log } = this.#context;
    const idle = drain.begin(this.#scheduler.stopAll()).then(() => true);
    if (await withTimeout(authority.clock, idle, drainMs)) return;
    log('warn', `work still runs after the drain of ${drainMs} ms, and loses its locks`, {});
  }

  async #close(): Promise<void> {
    // `#closing` must be set before any listener runs.
    await Promise.resolve();
    const sessions = new Set([...this.#openedSessions, ...this.#lostSessions]);
    const ended = [this.#refusals.close(), ...[...sessions].map((session) => session.close())];
    const { clock } = this.#authority;
    const untilMs = clock.now() + CLOSE_MS_MAX;
    await withTimeout(clock, Promise.allSettled(ended), CLOSE_MS_MAX);
    // Calls fail only after the releases: their errors may end the process, leaving locks taken until the TTL expires.
    this.#areSessionsClosed = true;
    const text = 'the client was closed during this call (a shutdown, or a missing `await`)';
    for (const fail of [...this.#calls]) fail(closedError(text));
    if (this.#ownsEngine) await withTimeout(clock, this.engine.close(), untilMs - clock.now());
  }
}

function checkTtl(options: TtlOptions): TtlOptions {
  checkOptions(options, { ttl: true });
  return options;
}

async function startWatchdog(): Promise<DeadlineGuard> {
  const watchdog = await import('./session/watchdog.ts');
  return await watchdog.startWatchdog();
}

/** Resolves after the callbacks of all promises that have settled. */
function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

function closedError(message = 'the client has been closed'): HoldfastError {
  return new HoldfastError('closed', message);
}
