/**
 * The row of this process among the workers. While it has not expired, others leave the jobs of this process alone. The
 * lease decides only when a job is taken over; the row of the job decides who may commit.
 */
import { randomId, yieldToEventLoop } from '../../base/node/system.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { HoldfastError } from '../../model/errors.ts';
import { afterHandOver, changeJob } from '../job-rows.ts';
import { Loop } from '../loop.ts';
import { SideConnection } from '../store/side-connection.ts';
import { put, remove, select } from '../store/statements.ts';
import type { Tables } from '../store/tables.ts';
import type { Interruption, TakenJob } from './endings.ts';

export interface LeasedAttempt {
  readonly row: TakenJob;
  /** Ends the attempt if the job's row no longer names it. */
  confirm(isCurrent: boolean): void;
  interrupt(interruption: Interruption): void;
}

const RENEWALS_PER_TTL = 3;
/** During an outage, this process stops its attempts after this fraction of the TTL, before others take them over. */
const VALID_PART = 0.9;
/** A handler's next step waits for a renewal if the lease is older than this, which leaves half a TTL for the step. */
const FRESH_PART = 0.4;
const DEADLINE_CHECKS_PER_TTL = 20;
const COLUMNS = [
  'key',
  'state',
  'attempt_id',
  'crashes',
  'at_most_once',
  'error',
  'holder',
] as const;

export class WorkerLease {
  readonly key: string = randomId();
  readonly attempts = new Set<LeasedAttempt>();
  readonly #tables: Tables;
  readonly #loop: Loop;
  /** Carries the renewals, because the work of the jobs may fill the pool. */
  readonly #connection: SideConnection;
  /** The ids of the attempts that are being taken. */
  readonly #taking = new Set<string | null>();
  /** The names of the jobs for which this process polls. `#storedNames` are those that its row lists. */
  #names: readonly string[] = [];
  #storedNames: readonly string[] = this.#names;
  /** When the last confirmed renewal was sent. */
  #renewedAtMs = -Infinity;
  /** The total time that this process couldn't run while it had attempts, and that total at `#renewedAtMs`. */
  #blockedMs = 0;
  #blockedAtRenewalMs = 0;
  #lapseMs: number | undefined;
  /** When the timer for the next deadline check should fire. It's only running while there are attempts. */
  #checkDueAtMs = Infinity;
  readonly #steps = new ConcurrencyLimit(1);

  constructor(tables: Tables) {
    this.#tables = tables;
    this.#loop = new Loop(tables, 'renew the lease for its jobs', () => this.#renew());
    this.#connection = new SideConnection(tables.host, tables.host.ttlMs);
  }

  get isValid(): boolean {
    return this.#ageMs < VALID_PART * this.#tables.host.ttlMs;
  }

  /** If a blocked event loop or a pause has just let the lease expire, this is how long the process couldn't run. */
  get lapseMs(): number | undefined {
    return this.#lapseMs;
  }

  /** Publishes the names of the jobs for which this process polls. */
  announce(names: readonly string[]): Promise<void> {
    this.#names = names;
    return this.#loop.runOnce();
  }

  /** Calls `take` with the id for new attempts, if the lease is valid. `take` adds them before it settles. */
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

  add(attempt: LeasedAttempt): void {
    this.attempts.add(attempt);
    if (this.#checkDueAtMs === Infinity) this.#tables.host.detach(() => this.#checkLater());
  }

  remove(attempt: LeasedAttempt): void {
    this.attempts.delete(attempt);
    if (!this.#isNeeded) this.#connection.close();
  }

  /**
   * Resolves when a handler may run its next step, which might block the event loop. Handlers continue one per turn of the
   * loop, and only on a fresh lease, so that their steps can't add up to an expired one.
   */
  waitForNextStep(): Promise<void> {
    return this.#steps.run(async () => {
      await yieldToEventLoop();
      if (this.#ageMs > FRESH_PART * this.#tables.host.ttlMs) await this.#loop.runOnce();
    });
  }

  /**
   * Hands over all attempts if the database hasn't confirmed a renewal for almost a TTL. Time in which this process couldn't
   * run doesn't count: the next renewal shows which jobs were taken over, and the other attempts continue.
   */
  checkDeadline(): void {
    const { clock, ttlMs } = this.#tables.host;
    const lateMs = clock.now() - this.#checkDueAtMs;
    if (lateMs > ttlMs / DEADLINE_CHECKS_PER_TTL) {
      this.#blockedMs += lateMs;
      this.#checkDueAtMs += lateMs;
      // Other handlers may be about to block too, before any timer can fire, so send a renewal right now.
      this.#loop.wake();
    }
    if (this.isValid) return;
    const blockedMs = this.#blockedMs - this.#blockedAtRenewalMs;
    if (this.#ageMs - blockedMs < VALID_PART * ttlMs) {
      this.#lapseMs = blockedMs;
      return;
    }
    const text = "this worker's lease expired, because the database didn't respond";
    for (const attempt of this.attempts)
      attempt.interrupt({ kind: 'hand-over', error: new HoldfastError('session-lost', text) });
  }

  /** Removes the row, so that the names of this process count no longer. */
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
    const { clock, ttlMs, holder } = host;
    if (!this.#isNeeded) return undefined;
    this.checkDeadline();
    const names = this.#names;
    const attempts = [...this.attempts];
    const sent = { atMs: clock.now(), blockedMs: this.#blockedMs, wasValid: this.isValid };
    const row = {
      key: this.key,
      namespace,
      holder,
      names: JSON.stringify(names),
      expires_at: tables.now() + ttlMs,
    };
    const everyMs = ttlMs / RENEWALS_PER_TTL;
    const where = { state: 'running', namespace, worker: this.key } as const;
    const [, rows] = await tables.send(
      [put('workers', row), select('jobs', { columns: COLUMNS, where })],
      attempts.length > 0 || this.#keepsConnection
        ? { via: this.#connection, waitMs: everyMs }
        : {},
    );
    this.checkDeadline();
    this.#storedNames = names;
    this.#renewedAtMs = sent.atMs;
    this.#blockedAtRenewalMs = sent.blockedMs;
    this.#reconcile(attempts, rows);
    // A takeover may still be in flight at the first renewal after a lapse, so the lapse is kept until the second.
    if (sent.wasValid && this.isValid) this.#lapseMs = undefined;
    return everyMs - this.#ageMs;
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

  /** An attempt without its row was cancelled or replaced. A row without its attempt follows a lost message or a restore. */
  #reconcile(
    attempts: readonly LeasedAttempt[],
    rows: readonly Pick<TakenJob, (typeof COLUMNS)[number]>[],
  ): void {
    const nameOf = ({ key, attempt_id }: (typeof rows)[number]) => key + attempt_id;
    const stored = new Set(rows.map(nameOf));
    for (const attempt of attempts) attempt.confirm(stored.has(nameOf(attempt.row)));
    const running = new Set([...attempts, ...this.attempts].map(({ row }) => nameOf(row)));
    const limits = { waitMs: this.#tables.host.ttlMs / RENEWALS_PER_TTL };
    for (const row of rows) {
      if (running.has(nameOf(row)) || this.#taking.has(row.attempt_id)) continue;
      // After a failure, the next renewal finds the row again.
      changeJob(this.#tables, { row, change: afterHandOver(row) }, limits).catch(() => {});
    }
  }
}
