/**
 * Guards jobs, such as the ticks of a schedule. Each job has a record, none → started → done, so that it has only one
 * effective run even if a worker is paused and another one takes over.
 *
 * `start` with a newer token takes over a started job, and counts a further attempt. An older token is refused. Only
 * the token that started the job last can `finish` it, and only once. If the effect of the job is in the same database,
 * change the record and the effect in one transaction: a second such transaction then fails. Otherwise pass the token
 * to the guard of the effect.
 */
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { parseToken, type Token } from '../model/token.ts';
import { isOlder, NO_MARK } from './fence.ts';
import { GrantVerifier } from './grants/grant-verifier.ts';
import { checkGuardOptions, type GuardOptions, hasLockForEach } from './grants/guard-options.ts';
import type { PresentedGrant } from './grants/presented-grant.ts';
import { ensureCanWrite, type VerifiedGrant } from './grants/verified-grant.ts';
import { ensureComparable, hasPassedOn } from './marks/mark.ts';
import { MarkTable } from './marks/mark-table.ts';
import { databaseError } from './postgres/guard.ts';
import { queryOf, type Row, type Transaction } from './postgres/query.ts';

export interface JobRecord {
  readonly token: Token;
  readonly generation?: number | undefined;
  readonly attempts: number;
  readonly done: boolean;
  /** The text that the worker passed to `finish`. */
  readonly result?: string | undefined;
  /** The lock that protects the job, and the authority that granted it. See `Mark`. */
  readonly lock?: string | undefined;
  readonly authority?: string | undefined;
  /** The newest token of each permit, if a semaphore protects the job. */
  readonly permits?: Readonly<Record<string, Token>> | undefined;
}

/** Stores job records. `update` reads and writes one record in one atomic, durable step. */
export interface JobStore {
  update<T>(
    id: string,
    decide: (present: JobRecord | undefined) => { readonly next?: JobRecord; readonly answer: T },
  ): Promise<T>;
}

export type JobStart =
  | { readonly state: 'run'; readonly attempt: number }
  | { readonly state: 'done'; readonly result: string | undefined };

/** Without `next`, the record does not change. */
type Decision<T> = { readonly next?: JobRecord; readonly answer: T };
type Refusal = { readonly mark: Pick<JobRecord, 'token' | 'generation'> };
/** `done`: this call has finished the job. `finished`: an earlier call has. */
type FinishAnswer = 'done' | 'finished' | 'unstarted' | Refusal;

export class JobGuard {
  readonly #store: JobStore;
  readonly #verifier: GrantVerifier;
  readonly #hasLockForEach: boolean;

  constructor(store: JobStore, options: GuardOptions = {}) {
    checkGuardOptions(options, {});
    this.#store = store;
    this.#verifier = new GrantVerifier('job', options);
    this.#hasLockForEach = hasLockForEach(options);
  }

  /** Do the job only if the state is `run`. `done` means that it was finished before. Errors: `stale`, `wrong-lock`. */
  async start(as: PresentedGrant, id: string): Promise<JobStart> {
    const grant = await this.#verifier.verify(as, id);
    ensureCanWrite(grant);
    const refusal = await this.#raiseLockMark(grant, id);
    const answer = await this.#store.update<JobStart | Refusal>(id, (present) =>
      decideStart(present, grant, refusal),
    );
    if ('mark' in answer) throw this.#verifier.reportRefused(grant, answer.mark);
    // Checks the lock's mark again: a newer holder may have arrived meanwhile, and then takes over the job.
    const late = answer.state === 'run' ? await this.#raiseLockMark(grant, id) : undefined;
    if (late) throw this.#verifier.reportRefused(grant, late.mark);
    this.#verifier.reportAdmitted(grant);
    return answer;
  }

  /**
   * If a lock protects many jobs, an older holder must not start a job that the newer one has not started. So the lock
   * has a mark, stored as a job record with 0 attempts. While the lock protects only one job, `result` holds the id of
   * that job, so that `forget` can remove both records.
   */
  async #raiseLockMark(grant: VerifiedGrant, id: string): Promise<Refusal | undefined> {
    const { token, generation, lock, lockMark = '' } = grant;
    return await this.#store.update<Refusal | undefined>(lockMark, (present) => {
      if (present) ensureComparable(present, grant);
      if (present && isOlder(grant, present)) return { answer: { mark: present } };
      const result = this.#hasLockForEach && (!present || present.result === id) ? id : undefined;
      const isSame =
        present?.token === token && present.generation === generation && present.result === result;
      if (isSame) return { answer: undefined };
      const authority = grant.authority ?? present?.authority;
      return {
        next: { token, generation, attempts: 0, done: false, result, lock, authority },
        answer: undefined,
      };
    });
  }

  /**
   * Only one call succeeds, so that a transaction with the effect of the job cannot be committed twice. Errors: `stale`
   * when a newer holder has taken over; `conflict` when the job is finished, when this token has not started it, or when
   * another permit of the semaphore has since started it.
   */
  async finish(as: PresentedGrant, id: string, result?: string): Promise<void> {
    if (result !== undefined && typeof result !== 'string') {
      throw invalidArgument('result: expected text, such as JSON');
    }
    const grant = await this.#verifier.verify(as, id);
    ensureCanWrite(grant);
    const refusal = await this.#raiseLockMark(grant, id);
    const answer = await this.#store.update<FinishAnswer>(id, (present) =>
      decideFinish(present, grant, result, refusal),
    );
    if (typeof answer === 'object') throw this.#verifier.reportRefused(grant, answer.mark);
    if (answer !== 'done') {
      const text =
        answer === 'finished'
          ? `the job ${id} is already finished: undo this run, for example with a rollback; \`start\` returns the result`
          : `token ${grant.token} has not started the job ${id}, or another permit has started it since`;
      throw new HoldfastError('conflict', text);
    }
    this.#verifier.reportAdmitted(grant);
  }

  async state(id: string): Promise<JobRecord | undefined> {
    return await this.#store.update(id, (present) => ({ answer: present }));
  }
}

/** `refusal` is set if the lock's mark has refused the grant. A finished job is still reported as `done` then. */
function decideStart(
  present: JobRecord | undefined,
  grant: VerifiedGrant,
  refusal: Refusal | undefined,
): Decision<JobStart | Refusal> {
  ensureCanWrite(grant);
  if (present) ensureComparable(present, grant);
  const { token, generation, lock = present?.lock, authority = present?.authority } = grant;
  if (present?.done) return { answer: { state: 'done', result: present.result } };
  if (refusal) return { answer: refusal };
  const mark = markOf(present, grant);
  if (token < mark) return { answer: { mark: { token: mark } } };
  if (present && hasPassedOn(grant, present)) return { answer: { mark: present } };
  // The same holder again is a retry of the same attempt, because the answer may have been lost.
  const isRetry = present?.token === token && !isOlder(present, grant);
  const attempt = isRetry ? present.attempts : (present?.attempts ?? 0) + 1;
  const permits =
    grant.permitOf === undefined ? undefined : { ...present?.permits, [grant.resource]: token };
  const next = { token, generation, attempts: attempt, done: false, lock, authority, permits };
  return { next, answer: { state: 'run', attempt } };
}

/** Permits are held at the same time, so a token is compared only with those of the same permit. */
function markOf(present: JobRecord | undefined, { permitOf, resource }: VerifiedGrant): Token {
  if (permitOf === undefined) return present?.token ?? NO_MARK;
  return present?.permits?.[resource] ?? NO_MARK;
}

function decideFinish(
  present: JobRecord | undefined,
  grant: VerifiedGrant,
  result: string | undefined,
  refusal: Refusal | undefined,
): Decision<FinishAnswer> {
  ensureCanWrite(grant);
  if (present) ensureComparable(present, grant);
  const { token } = grant;
  if (present?.done && token === present.token) return { answer: 'finished' };
  if (refusal) return { answer: refusal };
  const mark = markOf(present, grant);
  if (token < mark) return { answer: { mark: { token: mark } } };
  if (token !== present?.token) return { answer: 'unstarted' };
  if (hasPassedOn(grant, present)) return { answer: { mark: present } };
  return { next: { ...present, done: true, result }, answer: 'done' };
}

export class MemoryJobs implements JobStore {
  readonly #records = new Map<string, JobRecord>();

  async update<T>(id: string, decide: (present: JobRecord | undefined) => Decision<T>): Promise<T> {
    const { next, answer } = decide(this.#records.get(id));
    if (next) this.#records.set(id, next);
    return answer;
  }
}

const JOB = 'job/';

/** Keeps the records in a directory, which processes of one machine may share. */
export class FileJobs implements JobStore {
  readonly #table: MarkTable;

  private constructor(table: MarkTable) {
    this.#table = table;
  }

  static open(directory: string | URL): FileJobs {
    return new FileJobs(MarkTable.openStandalone(directory));
  }

  async update<T>(id: string, decide: (present: JobRecord | undefined) => Decision<T>): Promise<T> {
    return await this.#table.update((at) => {
      const { next, answer } = decide(readRecord(at.get(JOB + id)));
      if (next) at.put(JOB + id, next);
      return answer;
    });
  }

  /**
   * Removes the records of finished jobs, because all records are held in memory. `isOver` must select only jobs that
   * never come again: a job without a record can run again.
   */
  async forget(isOver: (id: string) => boolean): Promise<void> {
    const entries = await this.#table.entries();
    const over = entries.filter(
      ([key, record]) =>
        key.startsWith(JOB) && readRecord(record)!.done && isOver(key.slice(JOB.length)),
    );
    const keys = new Set(over.map(([key]) => key));
    const isOwnMark = (stored: unknown): boolean => {
      const { attempts, result } = readRecord(stored) ?? {};
      return attempts === 0 && result !== undefined && keys.has(JOB + result);
    };
    const marks = entries.filter(([key, record]) => key.startsWith(JOB) && isOwnMark(record));
    await this.#table.update((at) => {
      for (const key of keys) at.remove(key);
      for (const [key] of marks) if (isOwnMark(at.get(key))) at.remove(key);
    });
  }

  async close(): Promise<void> {
    await this.#table.close();
  }
}

/**
 * Keeps the records in the table `holdfast_guard.job`. In the user's transaction, the record and the effect change in one
 * step. A pool can be used, too: a record is replaced only if it has not changed since it was read. Needs
 * `PostgresGuard.install`, and rights on the table.
 */
export class PostgresJobs implements JobStore {
  readonly #tx: Transaction;

  constructor(tx: Transaction) {
    this.#tx = tx;
  }

  async update<T>(id: string, decide: (present: JobRecord | undefined) => Decision<T>): Promise<T> {
    for (let i = 0; i < ATTEMPTS_MAX; i++) {
      const [row] = await this.#query(
        'select token, generation, attempts, done, result, lock, authority, permits from holdfast_guard.job where id = $1::text',
        [id],
      );
      const present = readRecord(row);
      const { next, answer } = decide(present);
      if (!next) return answer;
      const params = [...toRow(id, next), ...toRow(id, present)];
      const stored = await this.#query(PUT, params);
      if (stored.length > 0) return answer;
    }
    const text = `the record of the job ${id} could not be replaced: try again, and check the rights on holdfast_guard.job`;
    throw new HoldfastError('conflict', text);
  }

  async #query(text: string, params: readonly unknown[]): Promise<readonly Row[]> {
    try {
      return await queryOf(this.#tx)(text, params);
    } catch (error) {
      throw databaseError(error);
    }
  }
}

/** An attempt fails only if another worker has changed the record meanwhile, or if a policy hides the record. */
const ATTEMPTS_MAX = 100;

/** The new record and the present one, as rows of the table. */
const PUT = `select true as stored where holdfast_guard.put_job(
  row($1::text, $2::bigint, $3::integer, $4::boolean, $5::text, $6::text, $7::text, $8::text, $9::bigint),
  row($10::text, $11::bigint, $12::integer, $13::boolean, $14::text, $15::text, $16::text, $17::text, $18::bigint)
)`;

function toRow(id: string, record: JobRecord | undefined): readonly unknown[] {
  if (!record) return new Array(9).fill(null);
  const { token, attempts, done, result, lock, authority, permits, generation } = record;
  const texts = [result, lock, authority, permits && JSON.stringify(permits)];
  return [id, token, attempts, done, ...texts, generation].map((value) => value ?? null);
}

function readRecord(stored: unknown): JobRecord | undefined {
  if (stored === undefined) return undefined;
  const { token, generation, attempts, done, result, lock, authority, permits } = stored as Record<
    string,
    unknown
  >;
  const textOf = (value: unknown): string | undefined =>
    typeof value === 'string' ? value : undefined;
  return {
    token: parseToken(token),
    // PostgreSQL returns null or a text.
    generation: generation == null ? undefined : Number(generation),
    attempts: Number(attempts),
    done: done === true,
    result: textOf(result),
    lock: textOf(lock),
    authority: textOf(authority),
    // PostgreSQL stores them as text.
    permits: typeof permits === 'string' ? JSON.parse(permits) : (permits ?? undefined),
  };
}
