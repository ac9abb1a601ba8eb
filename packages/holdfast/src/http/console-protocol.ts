/** What the console's page and its handler agree on. Responses are JSON. Arguments are in the query, except for the answer of an effect. */
import type { StoredSchedule } from '../client/schedule/records.ts';
import type { Contention, Finding, Lasting, Observations } from '../client/survey/findings.ts';
import type { Work } from '../client/survey/work.ts';
import type { Queue } from '../engine/contract.ts';

/** Each request with `?api` must have it. A page of another site cannot send it without a preflight, which fails. */
export const CONSOLE_HEADER = 'holdfast-console';
export const SCHEDULES_MAX = 500;

export interface About {
  /** Whether the console is that of `holdfast serve`, whose JSON gateway adds keys, leases and the past. */
  readonly isServer: boolean;
  /** The engine, for the commands that pages suggest. It has no credentials. */
  readonly url?: string | undefined;
  /** Tells people which engine they see. */
  readonly label: string;
  readonly namespace: string;
  /** How many guards the console reads jobs and effects from. */
  readonly databases: number;
  readonly hasLaboratory?: boolean;
  readonly demoButtons: readonly string[];
}

export type RefusedWrite = Observations['refusals'][number];

/** The findings of one kind. */
export interface Trouble {
  readonly count: number;
  readonly first: readonly Finding[];
}

export interface Overview {
  readonly ageMs: number;
  /** When the page should ask again. */
  readonly nextInMs: number;
  readonly troubles: readonly Trouble[];
  readonly gaps: readonly string[];
  readonly held: number;
  readonly waiting: number;
  readonly schedules: number;
  readonly waits: readonly Lasting[];
  readonly holds: readonly Lasting[];
  readonly contention: readonly Contention[];
  readonly refusals: readonly RefusedWrite[];
  /** Only if the query has `queues`. */
  readonly queues: readonly Queue[] | undefined;
  /** The locks of all possible deadlocks, also of those that `troubles` leaves out. */
  readonly deadlocked: readonly string[];
}

/** The answers to `GET ?api=NAME`. */
export interface Reads {
  readonly about: About;
  readonly overview: Overview;
  /** Unlike the list, it tells how long the sessions of the holders last. */
  readonly queue: Queue;
  readonly schedules: {
    readonly schedules: readonly StoredSchedule[];
    readonly hasMore: boolean;
    /** The holders of the processes that have schedules and are alive. */
    readonly processes: readonly string[];
  };
  /** The newest first. Any client may have written them, so the page checks them. */
  readonly ticks: readonly unknown[];
  readonly work: Work;
  readonly 'may-change': boolean;
}

/** `POST ?api=NAME` */
export type Action =
  | 'run'
  | 'pause'
  | 'resume'
  | 'backfill'
  | 'break'
  | 'cancel-job'
  | 'restart-job'
  | 'resolve-effect'
  | 'demo';
