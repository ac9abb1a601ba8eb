/** What the console's page and its handler agree on. Arguments are in the query, and answers are JSON. */
import type { StoredSchedule } from '../client/schedule/records.ts';
import type { Page, Queue, StoredRecord } from '../engine/contract.ts';

/** Each request below `api/` must have it. A page of another site cannot send it without a preflight, which fails. */
export const CONSOLE_HEADER = 'holdfast-console';
export const QUEUES_MAX = 10_000;
export const SCHEDULES_MAX = 500;

export interface About {
  /** Whether the console is that of `holdfast serve`, whose JSON gateway adds keys, leases and the past. */
  readonly isServer: boolean;
  /** The engine, for the commands that pages suggest. It has no credentials. */
  readonly url?: string | undefined;
}

/** The answers to `GET api/NAME`. */
export interface Reads {
  readonly about: About;
  readonly queues: Page<Queue>;
  /** Unlike the list, it tells how long the sessions of the holders last. */
  readonly queue: Queue;
  readonly refusals: readonly StoredRecord[];
  readonly schedules: {
    readonly schedules: readonly StoredSchedule[];
    readonly hasMore: boolean;
    /** The holders of the processes that have schedules and are alive. */
    readonly processes: readonly string[];
  };
  /** The newest first. Any client may have written them, so the page checks them. */
  readonly ticks: readonly unknown[];
  readonly 'may-change': boolean;
}

/** `POST api/NAME` changes a schedule. */
export type Action = 'run' | 'pause' | 'resume' | 'backfill';
