/**
 * Guards jobs whose effects are in no database. Each job has a record, none → started → done. A newer holder can take
 * over a started job, and then the former one cannot finish it.
 */
import { type Duration, parseDurationStrict } from '../model/duration.ts';
import { abortError, HoldfastError, invalidArgument } from '../model/errors.ts';
import type { Fenceable } from '../model/grant.ts';
import { checkOptions } from '../model/options.ts';
import type { Token } from '../model/token.ts';
import { GrantVerifier, pickGrant } from './grants/grant-verifier.ts';
import { checkGuardOptions, type GuardOptions, lockOf } from './grants/guard-options.ts';
import type { PresentedGrant } from './grants/presented-grant.ts';
import type { LockGrant } from './grants/verified-grant.ts';
import { type EnterOptions, type Guard, withLockOf } from './guard.ts';
import { ensureComparable } from './marks/mark.ts';
import { FileMarks } from './marks/mark-store.ts';
import { MarkTable, type TableAccess } from './marks/mark-table.ts';

export interface JobGuardOptions extends GuardOptions {
  /** How long a record is kept after its last change. After that, its job can run again. @default '30d' */
  readonly rememberFor?: Duration | undefined;
}

export type JobStart =
  | { readonly state: 'run'; readonly attempt: number }
  | { readonly state: 'done'; readonly result: string | undefined };

/** The records of the jobs, for one holder. Errors: `stale`, `wrong-lock`. */
export interface Jobs {
  /** Do the job only if the state is `run`. Another call of the same holder is the same attempt. */
  start(id: string): Promise<JobStart>;
  /** Only one call succeeds. Errors: `conflict` if the job is done, or if this holder was not the last to start it. */
  finish(id: string, result?: string): Promise<void>;
}

export interface JobGuard extends Guard<Jobs>, Fenceable {}

interface JobRecord {
  /** The holder that has started the job last. `mark` tells the permits of a semaphore apart. */
  readonly by: { readonly mark: string; readonly token: Token; readonly generation: number };
  readonly attempts: number;
  readonly isDone: boolean;
  readonly result?: string | undefined;
}

interface StoredRecord extends JobRecord {
  readonly lock: string;
  readonly expiresAtMs: number;
}

type Change = (present: JobRecord | undefined, grant: LockGrant) => JobRecord;

const JOB = 'job/';

/** Keeps the records in a directory, which processes of one machine may share. `{name}` in `lock` is the id of a job. */
export async function guardJobs(
  directory: string | URL,
  options: JobGuardOptions = {},
): Promise<JobGuard> {
  checkGuardOptions(options, { rememberFor: true });
  const records = new JobRecords(directory, options);
  const enter: JobGuard['enter'] = async (presented, work, entry = {}) => {
    const grants = await records.fence(presented, entry);
    let hasEnded = false;
    const update = async (id: string, change: Change): Promise<JobRecord> => {
      if (hasEnded) throw new HoldfastError('closed', 'the work has ended: await all its calls');
      return await records.update(grants, id, change);
    };
    try {
      return await work({
        async start(id) {
          const { isDone, result, attempts } = await update(id, started);
          return isDone ? { state: 'done', result } : { state: 'run', attempt: attempts };
        },
        async finish(id, result) {
          await update(id, (present, grant) => finished(present, grant, { id, result }));
        },
      });
    } finally {
      hasEnded = true;
    }
  };
  const close = () => records.close();
  return {
    enter,
    withLock: withLockOf(options, enter),
    fence: async (grant, entry = {}) => void (await records.fence(grant, entry)),
    close,
    [Symbol.asyncDispose]: close,
  };
}

function started(present: JobRecord | undefined, grant: LockGrant): JobRecord {
  if (present && (present.isDone || isStartedBy(present, grant))) return present;
  const { resource: mark, token, generation = 0 } = grant;
  return { by: { mark, token, generation }, attempts: (present?.attempts ?? 0) + 1, isDone: false };
}

function finished(
  present: JobRecord | undefined,
  grant: LockGrant,
  { id, result }: { readonly id: string; readonly result: string | undefined },
): JobRecord {
  if (result !== undefined && typeof result !== 'string') {
    throw invalidArgument('result: expected text, such as JSON');
  }
  if (present && !present.isDone && isStartedBy(present, grant)) {
    return { ...present, isDone: true, result };
  }
  const text = present?.isDone
    ? `the job ${id} is already finished: \`start\` returns its result`
    : `token ${grant.token} has not started the job ${id}, or another permit has started it since`;
  throw new HoldfastError('conflict', text);
}

function isStartedBy({ by }: JobRecord, { resource, token, generation = 0 }: LockGrant): boolean {
  return by.mark === resource && by.token === token && by.generation === generation;
}

/** Changes a record and the mark of its lock in one durable step. */
class JobRecords {
  readonly #options: GuardOptions;
  readonly #keepMs: number;
  readonly #verifier: GrantVerifier;
  readonly #table: MarkTable;
  readonly #marks: FileMarks;
  #sweepAtMs = 0;

  constructor(directory: string | URL, options: JobGuardOptions) {
    this.#options = options;
    this.#keepMs = parseDurationStrict(options.rememberFor ?? '30d', 'rememberFor');
    this.#verifier = new GrantVerifier('job', { ...options, kind: options.kind ?? 'lock' });
    this.#table = MarkTable.openStandalone(directory);
    this.#marks = new FileMarks(this.#table, options);
  }

  async fence(presented: PresentedGrant, entry: EnterOptions): Promise<readonly LockGrant[]> {
    checkOptions(entry, { lock: 'string', wait: true, signal: true });
    const grants = await this.#verifier.verify(presented, { lock: entry.lock });
    await this.#table.update((table) => {
      if (entry.signal?.aborted) throw abortError(entry.signal, 'rejected');
      for (const grant of grants) this.#raise(table, grant);
    });
    for (const grant of grants) this.#verifier.reportAdmitted(grant);
    return grants;
  }

  async update(grants: readonly LockGrant[], id: string, change: Change): Promise<JobRecord> {
    if (typeof id !== 'string' || id === '') throw invalidArgument('expected the id of a job');
    const needed = lockOf(this.#options, id);
    const grant = pickGrant(grants, needed);
    const lock = `${needed.kind} ${needed.lock}`;
    return await this.#table.update((table) => {
      const nowMs = this.#verifier.clock.wall();
      const present = table.get(JOB + id) as StoredRecord | undefined;
      ensureComparable(present ?? {}, { ...grant, resource: id, lock });
      this.#raise(table, grant);
      const next = change(present, grant);
      if (next !== present)
        table.put(JOB + id, { ...next, lock, expiresAtMs: nowMs + this.#keepMs });
      this.#removeExpired(table, nowMs);
      return next;
    });
  }

  close(): Promise<void> {
    return this.#table.close();
  }

  #raise(table: TableAccess, grant: LockGrant): void {
    const use = { access: 'fence', atMs: this.#verifier.clock.wall() } as const;
    const { admitted, mark } = this.#marks.raiseIn(table, grant, use);
    if (!admitted) throw this.#verifier.reportRefused(grant, mark);
  }

  #removeExpired(table: TableAccess, nowMs: number): void {
    if (nowMs < this.#sweepAtMs) return;
    this.#sweepAtMs = nowMs + this.#keepMs / 16;
    for (const key of this.#table.keys()) {
      const record = key.startsWith(JOB) && (table.get(key) as StoredRecord | undefined);
      if (record && record.expiresAtMs < nowMs) table.remove(key);
    }
  }
}
