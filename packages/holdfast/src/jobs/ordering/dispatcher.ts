/**
 * Moves the jobs of one type to `waiting`, once they're due and have their ordering key. Every worker runs a dispatcher, and any
 * of them may stop or freeze between two statements. ADR 239 explains why no key gets stuck.
 */
import { randomId } from '../../base/node/system.ts';
import { holdsKey } from '../job-rows.ts';
import { isTemporary } from '../limits.ts';
import { Loop } from '../loop.ts';
import type { Shutdown } from '../shutdown.ts';
import type { JobRow } from '../store/schema.ts';
import { select, union, update, updateReturning } from '../store/statements.ts';
import { BATCH_ROWS, inBatches, type Tables } from '../store/tables.ts';
import { releaseDueJobs } from './delays.ts';
import { comparePlaces, firstInLine, KEYS_PER_READ, whereHolder } from './lookups.ts';

interface Services {
  readonly tables: Tables;
  readonly shutdown: Shutdown;
}

/** The queue that takes the jobs. */
interface Consumer {
  readonly isWanted: boolean;
  /** Called when this many jobs may have become ready to be taken. */
  offer(backlog: 'waiting', count: number): void;
}

interface Front {
  readonly next: readonly JobInLine[];
  /**
   * The ordering keys that are still assigned to a finished job. That job is flagged, so its key
   * will be passed on when a dispatcher claims the flag.
   */
  readonly notFreed: readonly string[];
}

type Flagged = Pick<JobRow, (typeof FLAGGED)[number]>;
type JobInLine = Pick<JobRow, (typeof IN_LINE)[number]>;

const FLAGGED = ['key', 'ordering_hash', 'state'] as const;
const IN_LINE = [...FLAGGED, 'due_at', 'updated_at', 'has_key', 'ticket', 'position'] as const;
/** How many times one round tries to assign an ordering key before leaving it to a later round. */
const GRANT_ATTEMPTS_MAX = 3;
/** Under a steady stream of delayed jobs, those that become due within this time are released together. */
const RELEASE_EVERY_MS_MIN = 20;

export class Dispatcher {
  readonly #tables: Tables;
  readonly #name: string;
  readonly #queue: Consumer;
  readonly #loops: Readonly<Record<'delayed' | 'flagged', Loop>>;
  /** Claims alternate between the oldest flags and the newest, so that a burst on one key doesn't hold up the others. */
  #claimsNewest = false;

  constructor({ tables, shutdown }: Services, name: string, queue: Consumer) {
    this.#tables = tables;
    this.#name = name;
    this.#queue = queue;
    // A shutdown waits for a round in progress, because abandoning it would block its ordering keys for half a TTL.
    const toLoop = (what: string, round: () => Promise<number | undefined>) =>
      new Loop(tables, `${what} for "${name}"`, async () =>
        queue.isWanted ? await shutdown.attempts.run(round) : undefined,
      );
    this.#loops = {
      delayed: toLoop('release delayed jobs', () => this.#releaseDelayed()),
      flagged: toLoop('assign ordering keys', () => this.#checkFlagged()),
    };
  }

  wake(backlog: 'delayed' | 'flagged'): void {
    this.#loops[backlog].wake();
  }

  /** Resolves when the rounds in progress have finished. */
  async finishRounds(): Promise<void> {
    await Promise.all(Object.values(this.#loops).map((loop) => loop.finishRound()));
  }

  /** Waits until both loops are idle, and throws if the last round of either one failed. */
  async settle(): Promise<void> {
    const { delayed, flagged } = this.#loops;
    do {
      await delayed.settle();
      await flagged.settle();
    } while (delayed.isRunning);
  }

  /** Checks the ordering keys of flagged jobs, even if this process doesn't run the job type. */
  async checkAllFlagged(): Promise<void> {
    while ((await this.#checkFlagged()) !== undefined);
  }

  async #releaseDelayed(): Promise<number | undefined> {
    const { waiting, queued, nextInMs } = await releaseDueJobs(this.#tables, this.#name);
    if (waiting > 0) this.#queue.offer('waiting', waiting);
    if (queued > 0) this.wake('flagged');
    const hasMore = waiting + queued === BATCH_ROWS;
    return hasMore || nextInMs === undefined ? nextInMs : Math.max(nextInMs, RELEASE_EVERY_MS_MIN);
  }

  async #checkFlagged(): Promise<number | undefined> {
    const check_id = randomId();
    const claimed = await this.#claim(check_id);
    const hashes = [...new Set(claimed.map((job) => job.ordering_hash!))];
    const retired = claimed.filter(({ state }) => state === 'retired');
    const retiredHashes = new Set(retired.map((row) => row.ordering_hash!));
    const unsettled: string[] = [];
    for (const batch of inBatches(hashes, KEYS_PER_READ))
      unsettled.push(...(await this.#settle(batch, retiredHashes)));
    const key = claimed
      .filter((job) => !unsettled.includes(job.ordering_hash!))
      .map((job) => job.key);
    if (key.length > 0) {
      // Clear the flags. Matching on `check_id` skips any job that was flagged again in the meantime.
      const set = { check_at: null, check_id: null };
      await this.#tables.send([
        update('jobs', { where: { key, check_id }, set, limit: key.length }),
      ]);
    }
    return claimed.length === BATCH_ROWS ? 0 : undefined;
  }

  /**
   * Claims a batch of flagged jobs by postponing their `check_at`, so that other dispatchers only
   * take over if this one stops. This also frees the ordering keys of finished jobs. We never retry
   * the update, because a duplicate could claim a job that has since been flagged again.
   */
  async #claim(check_id: string): Promise<Flagged[]> {
    const tables = this.#tables;
    const check_at = tables.now() + Math.ceil(tables.host.ttlMs / 2);
    this.#claimsNewest = !this.#claimsNewest;
    const [claimed] = await tables.send([
      updateReturning('jobs', FLAGGED, {
        where: { ...this.#ofName, check_at: { atMost: tables.now() } },
        orderBy: ['check_at'],
        isDescending: this.#claimsNewest,
        limit: BATCH_ROWS,
        set: { check_at, check_id, has_key: null },
      }),
    ]);
    if (typeof claimed !== 'number') return claimed;
    if (claimed === 0) return [];
    const where = { ...this.#ofName, check_at, check_id };
    const [rows] = await tables.send([select('jobs', { columns: FLAGGED, where })]);
    return rows;
  }

  /**
   * Gives each free ordering key to the first job in line, and returns the keys that have to be
   * checked again because that may not have worked. A key in `retiredHashes` is also returned if a
   * finished job still has it. That job is about to be deleted, so we can't rely on its flag.
   */
  async #settle(
    hashes: readonly string[],
    retiredHashes: ReadonlySet<string>,
  ): Promise<readonly string[]> {
    const unsettled: string[] = [];
    let left = hashes;
    for (let tries = 0; tries < GRANT_ATTEMPTS_MAX; tries++) {
      const found = await this.#findNext(left, this.#tables.calendarNow());
      if (found === 'behind') {
        await this.#loops.delayed.runOnce();
        continue;
      }
      unsettled.push(...found.notFreed.filter((hash) => retiredHashes.has(hash)));
      if (await this.#grant(found.next)) return unsettled;
      left = found.next.map((job) => job.ordering_hash!);
    }
    return [...unsettled, ...left];
  }

  /**
   * Finds the first queued job of each free ordering key. It leaves out a key if an earlier delayed
   * job with that key is due, because releasing that job will trigger another check. Returns
   * `behind` if too many delayed jobs are due to read them all.
   */
  async #findNext(hashes: readonly string[], nowMs: number): Promise<Front | 'behind'> {
    const due = { state: 'delayed', ...this.#ofName, due_at: { atMost: nowMs } } as const;
    // With separate reads, a job that's released in between would be missed.
    const [jobs] = await this.#tables.send([
      union('jobs', IN_LINE, [
        { where: whereHolder(hashes) },
        { where: { ...due, ordering_hash: hashes }, limit: BATCH_ROWS },
        ...hashes.map((hash) => firstInLine(hash, 'queued', 1)),
      ]),
    ]);
    const dueCount = jobs.filter(({ state }) => state === 'delayed').length;
    if (dueCount >= BATCH_ROWS) return 'behind';
    if (dueCount > 0) this.wake('delayed');
    const firstJobs = new Map<string | null, JobInLine>();
    for (const job of jobs.sort(comparePlaces))
      if (!firstJobs.has(job.ordering_hash)) firstJobs.set(job.ordering_hash, job);
    for (const { has_key, ordering_hash } of jobs) if (has_key) firstJobs.delete(ordering_hash);
    const next = [...firstJobs.values()].filter(({ state }) => state === 'queued');
    // One of these jobs may have become due after `nowMs`. An earlier job with the same delay would
    // then be due too, but our read may have missed it, so we read again with the later time.
    const latestMs = Math.max(...next.map(({ due_at }) => due_at));
    if (latestMs > nowMs) return await this.#findNext(hashes, latestMs);
    const finished = jobs.filter((job) => job.has_key && !holdsKey(job));
    return { next, notFreed: finished.map((job) => job.ordering_hash!) };
  }

  /** Returns false if any of the jobs has moved on or is locked, or if another job got its key first. */
  async #grant(jobs: readonly JobInLine[]): Promise<boolean> {
    if (jobs.length === 0) return true;
    const tables = this.#tables;
    // By the time this update reaches the database, a job may have run, failed, and been queued
    // again behind an older job. Comparing `updated_at` keeps it from jumping the queue.
    const updated_at = { atMost: Math.max(...jobs.map((job) => job.updated_at)) };
    const grant = update('jobs', {
      where: { key: jobs.map(({ key }) => key), state: 'queued', updated_at },
      limit: jobs.length,
      set: {
        state: 'waiting',
        has_key: true,
        check_at: null,
        check_id: null,
        // The job goes to the back of the line for a worker, so keys with long queues can't starve the others.
        due_at: tables.calendarNow(),
        updated_at: tables.now(),
      },
    });
    try {
      const [count] = await tables.send([grant]);
      return count === jobs.length;
    } catch (error) {
      if (isTemporary(error)) return false;
      throw error;
    } finally {
      this.#queue.offer('waiting', jobs.length);
    }
  }

  get #ofName(): { namespace: string; name: string } {
    return { namespace: this.#tables.namespace, name: this.#name };
  }
}
