/**
 * The API between the console's page and its handler. Responses are JSON. Arguments go in the query
 * string, except for an effect's response, which goes in the body.
 */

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
import type { SurveyPart } from '../diagnosis/locks.ts';
import type { Excerpt } from '../excerpts.ts';
import type { RunRow } from '../schedule-rows.ts';
import type { ScheduleList } from '../schedules.ts';

/**
 * Required on every `?api` request. Another site can't send it without a CORS preflight, which
 * fails.
 */
export const CONSOLE_HEADER = 'holdfast-console';

/** How many jobs or effects a page shows, and the highest `limit` that their lists accept. */
export const PAGE_LENGTH = 50;
/** How many of a schedule's runs a page shows, and the highest `limit` that their list accepts. */
export const RUNS_MAX = 100;

export interface About {
  /** The backend's URL without credentials, for use in suggested commands. */
  readonly url?: string | undefined;
  /** How suggested commands invoke the CLI. Defaults to `holdfast`. */
  readonly program?: string;
  /**
   * Whether `holdfast console` is serving the page, in which case advice refers to that command's
   * flags.
   */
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
  /** How long the page should wait before refreshing. */
  readonly nextInMs: number;
  /** The backend's name. Like `database`, it's undefined if that store wasn't read. */
  readonly backend: string | undefined;
  readonly database: JobsOverview | undefined;
  /** The stores that the console is connected to, including any that can't be read right now. */
  readonly connected: readonly Gap['store'][];
  readonly troubles: readonly Trouble[];
  readonly gaps: readonly string[];
  /** The lists that couldn't be read in full, so their counts may be too low. */
  readonly incomplete: readonly SurveyPart[];
  /** Describes the held locks that `held` and `queues` leave out. */
  readonly unlisted: readonly string[];
  readonly held: number;
  readonly waiting: number;
  readonly schedules: number;
  readonly waits: readonly Lasting[];
  readonly holds: readonly Lasting[];
  readonly contention: readonly Contention[];
  /** How many writes were rejected, including any that don't fit in `rejections`. */
  readonly rejected: number;
  readonly rejections: readonly RejectedWrite[];
  /** Only if the query has `queues`. */
  readonly queues: readonly Queue[] | undefined;
  /**
   * Every lock that's part of a possible deadlock, including deadlocks that `troubles` leaves out.
   */
  readonly deadlocked: readonly string[];
}

/** A payload or a result that's too large for the page is left out, and only its excerpt is sent. */
export interface JobData extends JobDetails {
  readonly payloadExcerpt: Excerpt | undefined;
  readonly resultExcerpt: Excerpt | undefined;
}

/** Jobs are identified by `name` and `id`, and effects by `id`. Lists take `after` and `limit`. */
export interface JobReads {
  /**
   * Filters: `name`, `state`, `orderingKey` (with `name`), and `parentName` with `parentId` for the
   * jobs that a run enqueued.
   */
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
  /**
   * Only users who can perform actions may see payloads, responses, results, checkpoints, and full
   * errors.
   */
  readonly 'job-data': JobData;
  readonly 'effect-data': EffectDetails;
}

/** The responses to `GET ?api=NAME`. */
export interface Reads extends JobReads {
  readonly about: About;
  readonly overview: Overview;
  /** Unlike the queues in the overview, this includes when the holders' sessions expire. */
  readonly queue: Queue;
  readonly schedules: ScheduleList;
  /** The runs of the database schedule `name`, newest first. */
  readonly runs: readonly RunRow[];
  readonly 'may-change': boolean;
}

/**
 * Each action responds with an `Outcome`. A retry or restart takes `force=true` and `seen`. The
 * bulk actions on failed jobs take either `name`, or `parentName` with `parentId`. `resolve-effect`
 * takes `id`, `decision`, and `version`. Any action that could run a job after newer jobs with its
 * ordering key only does so with `includeOrdered=true`. A cancellation only erases a payload with
 * `erasePayload=true`, and only skips a pending `onFailure` handler with `force=true`.
 */
export type JobAction =
  'retry-job' | 'restart-job' | 'cancel-job' | 'retry-failed' | 'cancel-failed' | 'resolve-effect';

/** `POST ?api=NAME`. With `extra=true`, `run` may add a run. */
export type Action = JobAction | 'run' | 'pause' | 'resume' | 'break';
