/**
 * The types and helpers that the demo's stories share. A story always bases its verdict on what it
 * reads back from the database or the external service.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { JobDetails } from 'holdfast';
import type pg from 'pg';
import type { Child } from '../child.ts';
import type { DatabaseClients } from '../connect.ts';
import type { Step, StoryOutline, Verdict, Write } from '../protocol.ts';
import type { Services } from '../services.ts';
import { TTL_SECONDS } from '../settings.ts';

export interface Stage extends DatabaseClients {
  readonly database: Child;
  readonly workers: readonly [Child, Child];
  readonly services: Services;
}

/** The label of each button that the visitor can press, and what it does. */
export type Choices = Readonly<Record<string, () => Promise<void>>>;

export interface StoryRun extends Stage {
  /** Counts the runs of this story from 1, so that each run can use new IDs. */
  readonly number: number;
  readonly isProtected: boolean;
  /** Aborts if a process dies, or if the story takes far too long. */
  readonly signal: AbortSignal;
  say(text: string, details?: Partial<Step>): void;
  /** Keeps the page up to date with the story's writes. Returns `read`, for the verdict. */
  showWrites(read: ReadWrites): ReadWrites;
  /** Asks the visitor a question, lifts the timeout, and lets other stories run in the meantime. */
  ask(question: string, choices: Choices): void;
}

export type ReadWrites = () => Promise<readonly Write[]>;

export interface Story extends StoryOutline {
  play(run: StoryRun): Promise<Verdict>;
}

/** Polls until `read` returns a truthy value, and returns that value. */
export async function until<T>(
  signal: AbortSignal,
  read: () => Promise<T | false | undefined>,
): Promise<T> {
  while (true) {
    const value = await read();
    if (value) return value;
    await sleep(100, undefined, { signal });
  }
}

export async function queryWrites(
  pool: pg.Pool,
  query: string,
  values: string[] = [],
): Promise<Write[]> {
  const { rows } = await pool.query(`${query} order by at`, values);
  return rows.map(({ item, worker, at }) => ({ item, worker, atMs: at.getTime() }));
}

export function countDuplicates(writes: readonly Write[]): number {
  return writes.length - new Set(writes.map(({ item }) => item)).size;
}

/** Kills a worker, and starts it again once `waitForRecovery` has finished. */
export async function killDuring<T>(
  { workers, say }: StoryRun,
  name: string,
  waitForRecovery: () => Promise<T>,
): Promise<T> {
  const worker = workers.find((one) => one.name === name)!;
  await worker.kill();
  say(`is killed with SIGKILL. Its lease expires within ${TTL_SECONDS} seconds.`, {
    worker: name,
    activity: { kind: 'down', label: 'dead' },
  });
  return await waitForRecovery().finally(() => worker.start());
}

/** The visitor can cancel any job in the console, so a story can't count on its jobs completing. */
export function isFinished(job: Pick<JobDetails, 'state'> | undefined): boolean {
  return job === undefined || ['completed', 'failed', 'cancelled'].includes(job.state);
}
