/**
 * The row of this process among the workers. While it has not expired, others leave the jobs of this process alone. The
 * lease decides only when a job is taken over; the row of the job decides who may commit.
 */
import { randomId } from '../../base/node/system.ts';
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
/** This process stops after this part of the TTL, before others take over. */
const VALID_PART = 0.9;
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
  /** When the last renewal was sent, confirmed or not. */
  #triedAtMs = -Infinity;
  #cancelDeadline = (): void => {};

  constructor(tables: Tables) {
    this.#tables = tables;
    this.#loop = new Loop(tables, 'renew the lease for its jobs', () => this.#renew());
    this.#connection = new SideConnection(tables.host, tables.host.ttlMs);
  }

  get isValid(): boolean {
    return this.#ageMs < VALID_PART * this.#tables.host.ttlMs;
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

  remove(attempt: LeasedAttempt): void {
    this.attempts.delete(attempt);
    if (!this.#isNeeded) this.#connection.close();
  }

  /**
   * Ends all attempts if the lease has expired. An outage is no fault of the jobs. A process that has not even tried to
   * renew was paused, perhaps by one of them.
   */
  checkDeadline(): void {
    if (this.isValid) return;
    const { clock, ttlMs } = this.#tables.host;
    const wasPaused = clock.now() - this.#triedAtMs > ttlMs / 2;
    const why = wasPaused
      ? 'the process was paused, or its event loop was blocked'
      : 'the database has not answered';
    for (const attempt of this.attempts) {
      const error = new HoldfastError(
        'session-lost',
        `the lease of this worker has expired, because ${why}`,
      );
      attempt.interrupt({ kind: wasPaused ? 'crash' : 'hand-over', error });
    }
  }

  /** Removes the row, so that the names of this process count no longer. */
  async close(): Promise<void> {
    this.#names = [];
    this.#storedNames = this.#names;
    this.#cancelDeadline();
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

  async #renew(): Promise<number | undefined> {
    const tables = this.#tables;
    const { namespace, host } = tables;
    const { clock, ttlMs, holder } = host;
    if (!this.#isNeeded) return undefined;
    this.checkDeadline();
    const names = this.#names;
    const attempts = [...this.attempts];
    this.#triedAtMs = clock.now();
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
      attempts.length > 0 ? { via: this.#connection, waitMs: everyMs } : {},
    );
    this.checkDeadline();
    this.#storedNames = names;
    this.#renewedAtMs = this.#triedAtMs;
    this.#cancelDeadline();
    this.#cancelDeadline = clock.wakeAt(
      this.#renewedAtMs + VALID_PART * ttlMs + 1,
      () => this.checkDeadline(),
      true,
    );
    this.#reconcile(attempts, rows);
    return everyMs - this.#ageMs;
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
