/**
 * The types and helpers that the demo's stories share. A story always bases its conclusion on what
 * it reads from the database afterward.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { JobDetails } from 'holdfast';
import type { Child } from '../child.ts';
import type { DatabaseClients } from '../connect.ts';
import type { Step, StoryId } from '../protocol.ts';
import type { Provider } from '../provider.ts';

export interface Stage extends DatabaseClients {
  readonly workers: readonly [Child, Child];
  readonly provider: Provider;
}

export interface StoryRun extends Stage {
  /** Counts the runs of this story from 1, so that each run can use new IDs. */
  readonly number: number;
  /** Aborts if a process dies, or if the story takes far too long. */
  readonly signal: AbortSignal;
  say(step: Step): void;
  /** Lets other stories run from now on, and lifts the timeout. */
  waitForVisitor(): void;
}

export interface Story {
  readonly id: StoryId;
  readonly title: string;
  readonly summary: string;
  /** The label of each button, and what it runs. */
  readonly buttons: Readonly<Record<string, (run: StoryRun) => Promise<void>>>;
}

/** Polls until `read` returns a truthy value, and returns that value. */
export async function until<T>(
  signal: AbortSignal,
  read: () => Promise<T | false | undefined>,
): Promise<T> {
  while (true) {
    const value = await read();
    if (value) return value;
    await sleep(150, undefined, { signal });
  }
}

/** The visitor can cancel any job in the console, so a story can't count on its jobs completing. */
export function isFinished(job: JobDetails | undefined): boolean {
  return job === undefined || ['completed', 'failed', 'cancelled'].includes(job.state);
}

export function linkToJob(name: string, id: string): string {
  return `#/jobs/${encodeURIComponent(id)}?name=${name}`;
}
