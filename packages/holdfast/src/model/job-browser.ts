/** The reads behind the console's job pages. They're private, and each one reads a bounded number of rows for each job type. */
import type {
  DatabaseWaitOptions,
  EffectReport,
  JobAttempt,
  JobCounts,
  JobDetails,
  JobFilter,
  JobId,
  JobReport,
  JobState,
  PageOptions,
  ReportPage,
} from './jobs.ts';

/** Counting stops at this limit, so this value means "this many or more". */
export const JOB_COUNT_MAX = 10_000;

export interface JobSelection extends JobFilter, DatabaseWaitOptions {
  /** Selects the jobs with this ordering key. Requires `name`. */
  readonly orderingKey?: string | undefined;
}

export interface ListedJob extends JobReport {
  /** The ID of the job that holds the ordering key this job is waiting for. */
  readonly waitingFor: string | undefined;
}

export interface JobMatches {
  readonly items: readonly ListedJob[];
  /** The job types that have the search text as an ordering key. */
  readonly typesWithKey: readonly string[];
  /** False if nothing matched exactly, so `items` has the recent jobs whose ID or ordering key contains the text. */
  readonly isExact: boolean;
  readonly hasMore: boolean;
}

interface ActivityBucket {
  readonly startMs: number;
  readonly completed: number;
  readonly failed: number;
}

/** The jobs that finished recently. */
export interface JobActivity {
  /** All the job types that have a job, even an old one. */
  readonly types: readonly string[];
  readonly bucketMs: number;
  /** Oldest first. The last bucket is still filling up. */
  readonly buckets: readonly ActivityBucket[];
  /** Set if there were too many jobs to read. The buckets then only count the jobs that finished after this time. */
  readonly cutoffMs: number | undefined;
  /** How long the completed jobs took on their final attempt. */
  readonly durations: { readonly medianMs: number; readonly p95Ms: number } | undefined;
}

/** Everything that's recorded about a job's past, except for data that may be secret. */
export interface JobHistory extends JobReport, Pick<JobDetails, 'keyHolder' | 'waitingForKey'> {
  /** When the job last became due, or will. An in-doubt job doesn't record that. */
  readonly lastDueAtMs: number | undefined;
  readonly scheduledAtMs: number | undefined;
  /** When an operator or a resolved effect last resumed the job. */
  readonly resumedAtMs: number | undefined;
  readonly expiresAtMs: number | undefined;
  /** How many attempts have thrown since the job last made progress. */
  readonly failures: number;
  /** The last ten attempts, oldest first, without their errors. */
  readonly recentAttempts: readonly Omit<JobAttempt, 'error' | 'errorDetail'>[];
  readonly hasCheckpoint: boolean;
  /** Whether the job enqueued other jobs. */
  readonly hasChildren: boolean;
  /**
   * The jobs ahead of this one in line for its ordering key, not counting the job that holds the
   * key. Counting stops at 1,000.
   */
  readonly ahead: { readonly count: number; readonly lastId: string } | undefined;
  /**
   * The job's effects, oldest first. Finished effects aren't indexed by job, so some may be missing
   * for a long-running job in a busy database.
   */
  readonly effects: readonly EffectReport[];
}

export interface JobBrowser {
  /** Like `Jobs.list`, but sorts the jobs in one state by time across all job types. */
  list(
    options: JobSelection & PageOptions & { readonly state?: JobState | undefined },
  ): Promise<ReportPage<ListedJob>>;
  count(options: JobSelection): Promise<JobCounts>;
  /** Finds jobs of any type by ID or ordering key. */
  search(text: string, options: DatabaseWaitOptions): Promise<JobMatches>;
  activity(options: Pick<JobFilter, 'name'> & DatabaseWaitOptions): Promise<JobActivity>;
  history(job: JobId, options: DatabaseWaitOptions): Promise<JobHistory | undefined>;
}
