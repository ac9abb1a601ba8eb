/** What the console's page and its handler agree on. Responses are JSON. Arguments are in the query, except for the response of an effect. */

import type { Queue } from '../../backend/contract.ts';
import type { JobActivity, JobHistory, JobMatches, ListedJob } from '../../model/job-browser.ts';
import type {
  EffectDetails,
  EffectReport,
  JobCounts,
  JobDetails,
  JobsOverview,
  ReportPage,
} from '../../model/jobs.ts';
import type { Gap } from '../diagnosis/diagnose.ts';
import type { Contention, Finding, Lasting, Observations } from '../diagnosis/findings.ts';
import type { RunRow } from '../schedule-rows.ts';
import type { ScheduleList } from '../schedules.ts';

/** Each request with `?api` must have it. A page of another site cannot send it without a preflight, which fails. */
export const CONSOLE_HEADER = 'holdfast-console';

export interface About {
  /** Whether `holdfast server run` serves this console. Its JSON gateway adds keys, leases, and history. */
  readonly isServer: boolean;
  /** The backend, for the commands that pages suggest. It has no credentials. */
  readonly url?: string | undefined;
  /** The first words of those commands. Default: `holdfast`. */
  readonly program?: string;
  /** Whether `holdfast console` serves it, so that advice names the flags of that command. */
  readonly isCommand?: boolean;
  /** Shown on every page instead of the names of the stores. */
  readonly label?: string | undefined;
  readonly namespace: string;
  readonly hasSimulator?: boolean;
}

export type RejectedWrite = Observations['rejections'][number];

/** The findings of one kind. */
export interface Trouble {
  readonly count: number;
  readonly first: readonly Finding[];
}

export interface Overview {
  readonly ageMs: number;
  /** When the page should ask again. */
  readonly nextInMs: number;
  /** The name of the backend, and the overview of the database. Each is absent if that store was not read. */
  readonly backend: string | undefined;
  readonly database: JobsOverview | undefined;
  /** The stores that the console is connected to, including any that can't be read right now. */
  readonly connected: readonly Gap['store'][];
  readonly troubles: readonly Trouble[];
  readonly gaps: readonly string[];
  readonly held: number;
  readonly waiting: number;
  readonly schedules: number;
  readonly waits: readonly Lasting[];
  readonly holds: readonly Lasting[];
  readonly contention: readonly Contention[];
  readonly rejections: readonly RejectedWrite[];
  /** Only if the query has `queues`. */
  readonly queues: readonly Queue[] | undefined;
  /** The locks of all possible deadlocks, also of those that `troubles` leaves out. */
  readonly deadlocked: readonly string[];
}

/** A job is named by `name` and `id`, an effect by `id`. Lists take `after` and `limit`. */
export interface JobReads {
  /** Filters: `name`, `state`, `orderingKey` (with `name`), and `parentName` with `parentId` for the items of a run. */
  readonly jobs: ReportPage<ListedJob>;
  /** Takes the same filters as `jobs`, except for `state`. */
  readonly 'job-counts': JobCounts;
  /** Takes the search text as `search`. */
  readonly 'job-search': JobMatches;
  /** Covers all job types, unless the query has a `name`. */
  readonly 'job-activity': JobActivity;
  readonly job: JobHistory;
  readonly effects: ReportPage<EffectReport>;
  readonly effect: EffectReport;
  /** Only users that may act get payloads, responses, results, checkpoints and whole errors. */
  readonly 'job-data': JobDetails;
  readonly 'effect-data': EffectDetails;
}

/** The answers to `GET ?api=NAME`. */
export interface Reads extends JobReads {
  readonly about: About;
  readonly overview: Overview;
  /** Unlike the list, it tells how long the sessions of the holders last. */
  readonly queue: Queue;
  readonly schedules: ScheduleList;
  /** The newest first. `name` is a schedule in the database. */
  readonly runs: readonly RunRow[];
  readonly 'may-change': boolean;
}

/**
 * Each answers with an `Outcome`. A retry or restart takes `force=true` and `seen`. The actions on all failed jobs take `name`, or
 * `parentName` with `parentId`. `resolve-effect` takes `id`, `decision` and `version`.
 */
export type JobAction =
  | 'retry-job'
  | 'restart-job'
  | 'cancel-job'
  | 'retry-failed'
  | 'cancel-failed'
  | 'resolve-effect';

/** `POST ?api=NAME`. With `extra=true`, `run` may add a run. */
export type Action = JobAction | 'run' | 'pause' | 'resume' | 'break';
