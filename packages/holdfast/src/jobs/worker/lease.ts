/**
 * Renews this process's row in the workers table. Other workers leave our jobs alone until that row
 * expires. The lease only determines when a job is taken over. The job's own row determines who can
 * commit.
 */
import { randomId, yieldToEventLoop } from '../../base/node/system.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { FencedAttempt } from '../effects/request.ts';
import { ATTEMPT_COLUMNS, closeAttempt } from '../history.ts';
import { afterHandOver, changeJob, toGivenBack } from '../job-rows.ts';
import { Loop } from '../loop.ts';
import type { Listener } from '../store/contract.ts';
import type { PolledType, Rows } from '../store/schema.ts';
import { SideConnection } from '../store/side-connection.ts';
import { put, remove, type Statement, select, update } from '../store/statements.ts';
import type { SendOptions, Tables } from '../store/tables.ts';
import type { Interruption, TakenJob } from './endings.ts';

export interface LeasedAttempt extends Pick<FencedAttempt, 'selectState' | 'confirm'> {
  readonly row: TakenJob;
  interrupt(interruption: Interruption): void;
}

const RENEWALS_PER_TTL = 3;
/** During an outage, this process stops its attempts after this fraction of the TTL, before others take them over. */
const VALID_PART = 0.9;
/** If this fraction of the TTL has passed since the last renewal, handlers wait for a new one before they continue. */
const FRESH_PART = 0.4;
const DEADLINE_CHECKS_PER_TTL = 20;
/** Limits memory use if requests to take jobs keep failing. The oldest requests are forgotten first. */
const UNSURE_TAKES_MAX = 1_000;
const COLUMNS = ['key', 'state', 'attempt_id'] as const;
const STRAY_COLUMNS = [
  ...COLUMNS,
  'at_most_once',
  ...ATTEMPT_COLUMNS,
  'commits',
  'crashes',
  'error',
  'ordering_hash',
] as const;

type RunningJob = Pick<TakenJob, (typeof COLUMNS)[number]>;

export class WorkerLease {
  readonly key: string = randomId();
  readonly attempts = new Set<LeasedAttempt>();
  readonly #tables: Tables;
  readonly #loop: Loop;
  /** Carries the renewals, because the handlers may fill the pool. It also receives notifications. */
  readonly #connection: SideConnection;
  /** The attempt IDs for jobs that are being taken right now. */
  readonly #taking = new Set<string | null>();
  /** Maps the attempt IDs from `recordUnsureTake` to the keys of the jobs that the worker found. */
  readonly #unsureTakes = new Map<string | null, readonly string[]>();
  /**
   * The job types that this process polls for. `#storedNames` is the list that's currently in its
   * row.
   */
  #names: readonly PolledType[] = [];
  #storedNames: readonly PolledType[] = this.#names;
  /** When the last confirmed renewal was sent. */
  #renewedAtMs = -Infinity;
  /** When `#renewBetweenSteps` last sent a renewal. */
  #rescuedAtMs = -Infinity;
  /** The total time that this process was blocked or paused while it was running jobs. */
  #blockedMs = 0;
  #blockedAtRenewalMs = 0;
  #lapseMs: number | undefined;
  /** When the timer for the next deadline check should fire. It's only running while there are attempts. */
  #checkDueAtMs = Infinity;
  readonly #steps = new ConcurrencyLimit(1);

  constructor(tables: Tables, listener: Listener) {
    this.#tables = tables;
    this.#loop = new Loop(tables, 'renew the lease for its jobs', () => this.#renew());
    this.#connection = new SideConnection(tables.host, tables.host.ttlMs, listener);
  }

  get isListening(): boolean {
    return this.#connection.isListening;
  }

  get isValid(): boolean {
    return this.#ageMs < VALID_PART * this.#tables.host.ttlMs;
  }

  /** If a blocked event loop or a pause has just let the lease expire, this is how long the process couldn't run. */
  get lapseMs(): number | undefined {
    return this.#lapseMs;
  }

  /** Throws the error of the last renewal, if it failed. No jobs can be taken until one succeeds. */
  ensureRenewing(): Promise<void> {
    return this.#loop.settle();
  }

  /** Publishes the job types that this process polls for. */
  announce(names: readonly PolledType[]): Promise<void> {
    this.#names = names;
    return this.#loop.runOnce();
  }

  /**
   * If the lease is valid, calls `take` with a new attempt ID. `take` must add its attempts before
   * it settles.
   */
  async takeIfValid<T>(take: (attemptId: string) => Promise<T>): Promise<T | undefined> {
    const { ttlMs } = this.#tables.host;
    const attemptId = randomId();
    this.#taking.add(attemptId);
    try {
      if (this.#ageMs > ttlMs / 2) await this.#loop.runOnce();
      else this.#loop.wake(ttlMs / RENEWALS_PER_TTL - this.#ageMs);
      return this.isValid ? await take(attemptId) : undefined;
    } finally {
      this.#taking.delete(attemptId);
    }
  }

  /**
   * Call this when a request to take jobs has an unknown outcome. `found` lists the jobs that it's
   * known to have taken. Others can show up later, because the request may still be in flight, or
   * may not have reached a majority on MongoDB. Those jobs never start, so a renewal gives them back
   * without counting an attempt.
   */
  recordUnsureTake(attemptId: string, found: readonly RunningJob[]): void {
    const keys = found.map(({ key }) => key);
    this.#unsureTakes.set(attemptId, keys);
    if (this.#unsureTakes.size > UNSURE_TAKES_MAX)
      this.#unsureTakes.delete(this.#unsureTakes.keys().next().value!);
  }

  add(attempt: LeasedAttempt): void {
    this.attempts.add(attempt);
    if (this.#checkDueAtMs === Infinity) this.#tables.host.detach(() => this.#checkLater());
  }

  remove(attempt: LeasedAttempt): void {
    this.attempts.delete(attempt);
    if (!this.#isNeeded) this.#connection.close();
  }

  /** If any attempts of this job type are running, checks right away whether they still own their jobs. */
  checkAttempts(name: string): void {
    if ([...this.attempts].some(({ row }) => row.name === name)) this.#loop.wake();
  }

  /**
   * Resolves when a handler may continue. Handlers that block the event loop back to back could let
   * the lease expire, so only one continues per turn of the event loop. If the lease is getting
   * old, it's renewed first.
   */
  waitForNextStep(): Promise<void> {
    return this.#steps.run(async () => {
      await yieldToEventLoop();
      if (this.#ageMs > FRESH_PART * this.#tables.host.ttlMs) await this.#loop.runOnce();
    });
  }

  /**
   * Call this between running a handler's code and using the database. If the event loop was just
   * blocked, it lets other handlers run first. They may block it too, and our transaction would
   * then sit idle on a connection that a lease renewal may need.
   */
  async endStep(): Promise<void> {
    this.#noticeBlock();
    if (this.#blockedMs > this.#blockedAtRenewalMs) await yieldToEventLoop();
  }

  /**
   * Hands over all attempts if the database hasn't confirmed a renewal for almost a TTL. Time in which this process couldn't
   * run doesn't count: the next renewal shows which jobs were taken over, and the other attempts continue.
   */
  checkDeadline(): void {
    this.#noticeBlock();
    if (this.isValid) return;
    const blockedMs = this.#blockedMs - this.#blockedAtRenewalMs;
    if (this.#ageMs - blockedMs < VALID_PART * this.#tables.host.ttlMs) {
      this.#lapseMs = blockedMs;
      return;
    }
    const text = "This worker's lease expired because the database didn't respond.";
    for (const attempt of this.attempts)
      attempt.interrupt({ kind: 'hand-over', error: new HoldfastError('session-lost', text) });
  }

  /** Deletes the row, so that this process no longer counts as a worker for its job types. */
  async close(): Promise<void> {
    this.#names = [];
    this.#storedNames = this.#names;
    await this.#loop.runOnce();
    this.#connection.close();
    if (this.isValid) await this.#tables.send([remove('workers', { where: { key: this.key } })]);
  }

  get #ageMs(): number {
    return this.#tables.host.clock.now() - this.#renewedAtMs;
  }

  get #isNeeded(): boolean {
    const hasNames = this.#names.length > 0 || this.#storedNames.length > 0;
    return hasNames || this.#taking.size > 0 || this.attempts.size > 0;
  }

  /** An idle worker keeps its connection open too, because it can't open one while handlers are blocking the event loop. */
  get #keepsConnection(): boolean {
    return this.#names.length > 0 && !this.#tables.host.requireStore().connectsThroughPool;
  }

  async #renew(): Promise<number | undefined> {
    const tables = this.#tables;
    const { namespace, host } = tables;
    const { clock, ttlMs } = host;
    if (!this.#isNeeded) return undefined;
    this.checkDeadline();
    const names = this.#names;
    const attempts = [...this.attempts];
    const sent = { atMs: clock.now(), blockedMs: this.#blockedMs, wasValid: this.isValid };
    const everyMs = ttlMs / RENEWALS_PER_TTL;
    const where = { state: 'running', namespace, worker: this.key } as const;
    const needsOwnConnection = attempts.length > 0 || this.#keepsConnection;
    const options = needsOwnConnection ? { via: this.#connection, waitMs: everyMs } : {};
    const renewal = attempts.length > 0 ? this.#extend() : this.#store();
    const [count, rows] = await tables.send(
      [renewal, select('jobs', { columns: COLUMNS, where })],
      options,
    );
    // Rewrite the row if the update missed it: it was pruned, lost, or already extended further.
    if (attempts.length > 0 && count === 0) await tables.send([this.#store()], options);
    this.checkDeadline();
    this.#storedNames = names;
    this.#renewedAtMs = sent.atMs;
    this.#blockedAtRenewalMs = sent.blockedMs;
    this.#handOverStrayJobs(attempts, rows);
    await this.#abortReplaced(attempts, rows, options);
    // Keep `#lapseMs` until the second renewal after the lease expired, because another worker's
    // takeover may still be in flight during the first.
    if (sent.wasValid && this.isValid) this.#lapseMs = undefined;
    return everyMs - this.#ageMs;
  }

  #store(): Statement {
    return put('workers', this.#createRow());
  }

  /**
   * Extends the lease, but never shortens it. Handlers that block the event loop can delay a
   * renewal, which must not undo a newer one that arrived first.
   */
  #extend(): Statement<number> {
    const { key, names, expires_at } = this.#createRow();
    const where = { key, expires_at: { atMost: expires_at } };
    return update('workers', { where, set: { names, expires_at } });
  }

  #createRow(): Rows['workers'] {
    const { namespace, host } = this.#tables;
    return {
      key: this.key,
      namespace,
      holder: host.holder,
      names: JSON.stringify(this.#names),
      expires_at: this.#tables.now() + host.ttlMs,
    };
  }

  #noticeBlock(): void {
    const { clock, ttlMs } = this.#tables.host;
    const nowMs = clock.now();
    const lateMs = nowMs - this.#checkDueAtMs;
    if (lateMs <= ttlMs / DEADLINE_CHECKS_PER_TTL) return;
    this.#blockedMs += lateMs;
    this.#checkDueAtMs = nowMs;
    // If this fails, the next regular renewal reports why.
    this.#renewBetweenSteps(nowMs).catch(() => {});
  }

  /**
   * Sends an extra renewal while handlers are blocking the event loop. The regular renewals stall
   * then, because each waits for a response that we can't read. Without pipelining, every extra
   * renewal uses up an idle connection, so we send them less often.
   */
  async #renewBetweenSteps(nowMs: number): Promise<void> {
    const { pipeline, isReady } = this.#connection;
    const everyMs = this.#tables.host.ttlMs / (pipeline ? RENEWALS_PER_TTL : 2);
    if (nowMs - Math.max(this.#renewedAtMs, this.#rescuedAtMs) < everyMs) return;
    this.#rescuedAtMs = nowMs;
    const renewal = [this.#extend()];
    if (pipeline) await pipeline(renewal);
    else await this.#tables.send(renewal, { via: isReady ? this.#connection : undefined });
  }

  #checkLater(): void {
    const { clock, ttlMs } = this.#tables.host;
    this.#checkDueAtMs = clock.now() + ttlMs / DEADLINE_CHECKS_PER_TTL;
    const check = (): void => {
      this.checkDeadline();
      if (this.attempts.size > 0) this.#checkLater();
      else this.#checkDueAtMs = Infinity;
    };
    clock.wakeAt(this.#checkDueAtMs, check, true);
  }

  /**
   * Aborts the attempts whose jobs the database no longer lists as running here. Each was either
   * cancelled or replaced, and its signal has to say which, so we read the job's row.
   */
  async #abortReplaced(
    attempts: readonly LeasedAttempt[],
    rows: readonly RunningJob[],
    options: SendOptions,
  ): Promise<void> {
    const stored = new Set(rows.map(nameOf));
    const missing = attempts.filter(
      (attempt) => this.attempts.has(attempt) && !stored.has(nameOf(attempt.row)),
    );
    if (missing.length === 0) return;
    const reads = missing.map((attempt) => attempt.selectState());
    const found = await this.#tables.send(reads, options);
    for (const [at, attempt] of missing.entries()) attempt.confirm(found[at]![0]?.state);
  }

  /**
   * Hands over the jobs that the database lists as running on this worker, but that have no attempt
   * here. That can happen after a lost message or a restore.
   */
  #handOverStrayJobs(attempts: readonly LeasedAttempt[], rows: readonly RunningJob[]): void {
    const running = new Set([...attempts, ...this.attempts].map(({ row }) => nameOf(row)));
    for (const row of rows) {
      if (running.has(nameOf(row)) || this.#taking.has(row.attempt_id)) continue;
      // If this fails, the next renewal finds the row again.
      this.#handOver(row).catch(() => {});
    }
  }

  async #handOver(stray: RunningJob): Promise<void> {
    const tables = this.#tables;
    const limits = { waitMs: tables.host.ttlMs / RENEWALS_PER_TTL };
    const read = select('jobs', { columns: STRAY_COLUMNS, where: stray });
    const [[row]] = await tables.run([read], limits);
    if (!row) return;
    const mayHaveStarted = this.#unsureTakes.get(row.attempt_id)?.includes(row.key) ?? true;
    const change = mayHaveStarted
      ? closeAttempt(tables, { row, change: afterHandOver(row) }, { outcome: 'handed-over' })
      : toGivenBack(row);
    await changeJob(tables, { row, change }, limits);
  }
}

function nameOf({ key, attempt_id }: RunningJob): string {
  return key + attempt_id;
}
