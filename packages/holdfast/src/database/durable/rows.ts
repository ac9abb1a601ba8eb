/** Runs the transactions on the rows of one guard. Each reads its row first, so it is safe to repeat after any failure. */

import { linkAbort } from '../../base/abort.ts';
import { toHex } from '../../base/bytes.ts';
import { type Clock, sleep, waitAtMost } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import { systemRandom } from '../../base/node/system.ts';
import type { ClientContext } from '../../client/context.ts';
import type { Schedule } from '../../client/schedule/schedule.ts';
import type { GrantVerifier } from '../../guard/grants/grant-verifier.ts';
import type { LockGrant } from '../../guard/grants/verified-grant.ts';
import { type Duration, parseDuration, parseDurationStrict } from '../../model/duration.ts';
import { abortError, HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import { checkName } from '../../model/names.ts';
import type { DurableWaitOptions } from '../../model/work.ts';
import { testAuthorities } from '../../test-authority.ts';
import type { Call } from '../call.ts';
import type { Database, OpenTransaction } from '../database.ts';
import type { Texts } from '../dialect.ts';
import { notRepeatedError } from '../errors.ts';
import type { RepeatOption } from '../options.ts';
import { WAIT_MS } from '../transaction.ts';
import { Turns } from '../turns.ts';
import {
  listRows,
  parseRow,
  type Row,
  type RowQuery,
  rowKey,
  saveRow,
  sweepRows,
  TEST_PREFIX,
} from './table.ts';

export interface Request extends DurableWaitOptions, RepeatOption {
  readonly grants?: readonly LockGrant[] | undefined;
  /** Only a transaction that belongs to a call can run work of the user. */
  readonly call?: Call;
  /** The TTL of the job. A worker that is paused in this transaction should not block its successor for longer. */
  readonly ttlMs?: number | undefined;
}

interface Step<Tx> {
  readonly texts: Texts;
  work<T>(work: (tx: Tx) => T | PromiseLike<T>): Promise<T>;
}

/** A run of the user's work whose transaction was lost. */
interface LostRun {
  readonly error: HoldfastError;
  readonly beganAtMs: number;
}

export interface LockedRow<Tx, R extends Row> extends Step<Tx> {
  /** If there is no row, the transaction must save one or fail, because the lock may have left an empty one. */
  readonly row: R | undefined;
  save(next: Omit<R, 'kind' | 'name' | 'keepMs' | 'updatedAtMs'>): Promise<R>;
}

/** With `wait: 0`, the database still needs time to answer. */
const TRY_MS = 1_000;
const PAUSE_MS_MAX = 500;
/** The work itself may be what ends its transaction each time. */
const RUNS_MAX = 5;
const SWEEP_EVERY_MS = 60_000;
const CLOSE_MS_MAX = 5_000;
const TEMPORARY: readonly string[] = ['unavailable', 'deadline-exceeded'];
/** The work of an evicted worker is only repeated, so its successor waits less than other holders do. */
const JOB_GRACE_MS = 250;

export class Rows<Tx> {
  readonly clock: Clock;
  readonly verifier: GrantVerifier;
  readonly database: Database;
  readonly context: ClientContext | undefined;
  /** Precedes each id in the name of its row. It keeps namespaces apart, and tests from the application and each other. */
  readonly prefix: string;
  readonly turns: Turns;
  readonly #schedules = new Set<Schedule>();
  readonly #keepMs: number;
  readonly #closing = new AbortController();
  readonly #pending = new Set<Promise<void>>();
  #sweepAtMs = -Infinity;

  constructor(database: Database) {
    this.clock = database.clock;
    this.verifier = database.verifier;
    this.database = database;
    this.context = database.context;
    const test = this.context && testAuthorities.get(this.context.engine.properties);
    this.prefix = (test ? `${TEST_PREFIX}${test}/` : '') + database.namespace;
    this.turns = new Turns(this.clock);
    this.#keepMs = parseDurationStrict(database.options.rememberFor ?? '30d', 'rememberFor');
  }

  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  /** Errors: `invalid-argument`, `closed`. */
  checkId(id: string): void {
    this.closing.throwIfAborted();
    checkName(id, this.context?.namespace ?? '');
  }

  mayRepeat({ repeat }: RepeatOption): boolean {
    const { options, dialect } = this.database;
    return repeat ?? options.repeat ?? !dialect.tracksChanges;
  }

  /** Returns a schedule that also stops when the guard closes. */
  keep(schedule: Schedule): Schedule {
    this.#schedules.add(schedule);
    return {
      name: schedule.name,
      run: (limits) => schedule.run(limits),
      backfill: (from, until, limits) => schedule.backfill(from, until, limits),
      stop: (limits) => {
        this.#schedules.delete(schedule);
        return schedule.stop(limits);
      },
    };
  }

  stopSchedules(): Promise<unknown> {
    return Promise.allSettled([...this.#schedules].map((schedule) => schedule.stop()));
  }

  /** Lets a writer recognize its own change of a row. */
  createWriteId(): string {
    return toHex(systemRandom.bytes(16));
  }

  /** Runs `change` on the locked row of an id. */
  async update<R extends Row, T>(
    { kind, id }: { readonly kind: R['kind']; readonly id: string },
    request: Request,
    change: (locked: LockedRow<Tx, R>) => Promise<T>,
  ): Promise<T> {
    const name = this.prefix + id;
    const result = await this.transact(id, request, async (step) => {
      const row = parseRow<R>(await step.texts.lock(rowKey(name)));
      if (row && row.kind !== kind)
        throw invalidArgument(
          `"${id}" is already an id of ${row.kind}(): choose another one for ${kind}()`,
        );
      const save = (next: object) =>
        saveRow(step.texts, row, {
          kind,
          name,
          keepMs: this.#keepMs,
          ...next,
          updatedAtMs: this.clock.wall(),
        } as R);
      return await change({ ...step, row, save });
    });
    void this.#sweepIfDue();
    return result;
  }

  list<R extends Row>(query: RowQuery, request: Request): Promise<R[]> {
    const prefix = this.prefix + (query.prefix ?? '');
    return this.transact(`the list of ${query.kind}s`, request, ({ texts }) =>
      listRows<R>(texts, { ...query, prefix }),
    );
  }

  /**
   * Repeats a transaction until it commits, also after an outage. `wait` limits the time outside the user's work, whose
   * errors are final. Even if the work may not run again, the row is read again: the last commit may have succeeded.
   */
  async transact<T>(
    id: string,
    request: Request,
    body: (step: Step<Tx>) => Promise<T>,
  ): Promise<T> {
    const { clock } = this;
    const waitMs = parseWait(request.wait) ?? WAIT_MS;
    const { controller, signal, unlink } = linkAbort(request.signal);
    let failure: HoldfastError | undefined;
    const timeoutError = () => (failure?.code === 'unavailable' ? failure : waitError(id));
    const startWait = () =>
      waitMs === Infinity
        ? undefined
        : clock.wakeAt(clock.now() + waitMs, () => controller.abort(timeoutError()));
    let endWait = startWait();
    let mayHaveCommitted = false;
    let refusal: HoldfastError | undefined;
    const lost: LostRun[] = [];
    try {
      for (let pauseMs = 25; ; pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX)) {
        let beganAtMs: number | undefined;
        const toStep = (open: OpenTransaction): Step<Tx> => ({
          texts: open.driver.texts,
          work: async (given) => {
            mayHaveCommitted = false;
            refusal = await this.#refuseRun(request, lost, open);
            if (refusal) throw refusal;
            endWait?.();
            beganAtMs = clock.now();
            return await request.call!.work(open, (tx: Tx) => given(tx));
          },
        });
        const attempt = (endTurn: () => void) =>
          this.#transactOnce({ ...request, signal }, (open) => {
            open.onInterruption(endTurn);
            return body(toStep(open));
          });
        try {
          return await this.turns.run(
            { key: `row ${id}`, name: id, signal, timeoutError },
            attempt,
          );
        } catch (error) {
          if (
            !HoldfastError.is(error) ||
            request.call?.worked?.isWorkError(error) ||
            error === refusal
          )
            throw error;
          mayHaveCommitted ||= error.outcome === 'unknown';
          if (!TEMPORARY.includes(error.code) || signal.aborted)
            throw mayHaveCommitted ? withOutcome(error, 'unknown') : error;
          failure = error;
        }
        if (beganAtMs !== undefined) {
          endWait = startWait();
          lost.push({ error: withOutcome(failure, 'rejected'), beganAtMs });
        }
        // The next transaction reports an abort.
        await sleep(clock, pauseMs, signal).catch(() => {});
      }
    } finally {
      endWait?.();
      unlink();
    }
  }

  async pause(ms: number, signal: AbortSignal): Promise<void> {
    await sleep(this.clock, ms, signal).catch(() => Promise.reject(abortError(signal, 'rejected')));
  }

  /** Runs a task that `close` waits for. */
  async beforeClose<T>(task: () => Promise<T>): Promise<T> {
    const { promise, resolve } = deferred<void>();
    this.#pending.add(promise);
    try {
      return await task();
    } finally {
      this.#pending.delete(promise);
      resolve();
    }
  }

  /** Ends the jobs and the waits, and gives running calls of effects a moment to save their answers. */
  async close(): Promise<void> {
    this.#closing.abort(new HoldfastError('closed', 'the guard has been closed'));
    const finishTasks = async (): Promise<void> => {
      // The loop also meets the tasks that earlier ones add.
      for (const task of this.#pending) await task;
    };
    await waitAtMost(this.clock, CLOSE_MS_MAX, finishTasks());
  }

  /** Returns an error if the user's work must not run again. */
  async #refuseRun(
    request: Request,
    lost: readonly LostRun[],
    { driver }: OpenTransaction,
  ): Promise<HoldfastError | undefined> {
    if (lost.length === 0) return undefined;
    const { error, beganAtMs } = lost.at(-1)!;
    if (!this.mayRepeat(request)) return notRepeatedError(error);
    if (lost.length >= RUNS_MAX) return error;
    // Unless the database has restarted, work that has met the idle limit would block again.
    if (error.code !== 'deadline-exceeded' || !driver.readUptimeMs) return undefined;
    const hasRestarted = (await driver.readUptimeMs()) <= this.clock.now() - beganAtMs;
    return hasRestarted ? undefined : error;
  }

  #transactOnce<T>(request: Request, body: (open: OpenTransaction) => Promise<T>): Promise<T> {
    const { database } = this;
    const { grants = [], signal, call, ttlMs, wait } = request;
    database.dialect.ensureSupports('rows');
    const plan = {
      grants,
      signal,
      waitMs: wait === Infinity ? undefined : parseWait(wait),
      repeat: this.mayRepeat(request),
      isInternal: !call,
      ...(ttlMs && { idleMs: Math.ceil(Math.min(ttlMs, database.idleMs)), graceMs: JOB_GRACE_MS }),
      // A row may have no newer holder who could end this transaction, so hung work must not keep it.
      watch: (open: OpenTransaction) => open.abandonWith(signal),
    };
    return database.enter(plan, body);
  }

  /** After a failure, the rows stay until the next sweep. */
  async #sweepIfDue(): Promise<void> {
    const { clock } = this;
    if (clock.now() < this.#sweepAtMs || this.closing.aborted) return;
    this.#sweepAtMs = Infinity;
    const nowMs = clock.wall();
    const step = (texts: Texts) => sweepRows(texts, nowMs);
    await this.beforeClose(async () => {
      for (let hasMore = true; hasMore && !this.closing.aborted; )
        hasMore = await this.database.runStatements(step, {}).catch(() => false);
    });
    this.#sweepAtMs = clock.now() + Math.min(SWEEP_EVERY_MS, this.#keepMs);
  }
}

export function parseWait(wait: Duration | undefined): number | undefined {
  if (wait === undefined || wait === Infinity) return wait;
  return parseDuration(wait, 'wait') || TRY_MS;
}

export function waitError(id: string): HoldfastError {
  const text = `"${id}": the wait has ended, because another caller is still at work, or the database does not answer`;
  return new HoldfastError('deadline-exceeded', text);
}
