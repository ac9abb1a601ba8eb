/** The public API of `holdfast`. */

export type { Backend, Identity, LockRequest, Mode, StoredRecord } from './backend/contract.ts';
export type { DirectoryOptions } from './backend/directory/options.ts';
export type { EtcdOptions } from './backend/etcd-options.ts';
export type { BackendTarget } from './backend/open.ts';
export type { PostgresOptions } from './backend/postgres/open.ts';
export type { RedisOptions } from './backend/redis/open.ts';
export type { Clock } from './base/clock.ts';
export type { Tracer } from './base/tracer.ts';
export type { AcquireOptions } from './client/acquire.ts';
export { type CloseOptions, connect, LockClient, type LockClientOptions } from './client/client.ts';
export type { Grant } from './client/grant.ts';
export type { WaitOptions } from './client/limits.ts';
export type { Log, LogLevel } from './client/log.ts';
export type { Share } from './client/offline/share.ts';
export type { Barrier } from './client/primitives/barrier.ts';
export type { Cell } from './client/primitives/cell.ts';
export type { Counter } from './client/primitives/counter.ts';
export type {
  DistributeOptions,
  Distribution,
} from './client/primitives/distribution/distribution.ts';
export type { Election, Leader, Leadership, LeadOptions } from './client/primitives/election.ts';
export type { Group, GroupEvent, Member, Membership } from './client/primitives/group.ts';
export type { LockNames, LockOptions, QueueReport } from './client/primitives/lock.ts';
export type { TryResult, WithLockOptions } from './client/primitives/lockable.ts';
export type { MultiGrant } from './client/primitives/multi-lock.ts';
export type { OwnedLocks } from './client/primitives/owned/owned-locks.ts';
export type { ReadWriteLock } from './client/primitives/read-write-lock.ts';
export type { Permit, Semaphore } from './client/primitives/semaphore.ts';
export type { Stock, StockReport } from './client/primitives/stock.ts';
export type { Transaction } from './client/primitives/transact.ts';
export type { Unique, UniqueClaim } from './client/primitives/unique.ts';
export type { View } from './client/primitives/view.ts';
export type { Observer } from './client/report/instrumentation.ts';
export type { Recurrence } from './client/schedule/expression.ts';
export type { LastRun, Schedule, ScheduleOptions } from './client/schedule/schedule.ts';
export type { ScheduledRun } from './client/schedule/scheduled-run.ts';
export type { WaitReport } from './client/waiting.ts';
export type { Holdfast } from './database/holdfast.ts';
export type {
  DatabaseLockOptions,
  DatabaseTryLockOptions,
  HoldfastOptions,
} from './database/options.ts';
export type { CallbackContext } from './database/transaction.ts';
export type {
  AsJson,
  CronJobOptions,
  DatabaseSchedule,
  DatabaseScheduledRun,
  EffectCall,
  EffectOptions,
  EffectRecovery,
  EffectSettings,
  EnqueueManyResult,
  EnqueueOptions,
  EnqueueResult,
  IdempotencyOptions,
  InTransaction,
  Job,
  JobEntry,
  JobHandle,
  JobOptions,
  RunDueJobsOptions,
  RunDueJobsResult,
  StopOptions,
} from './jobs/calls.ts';
export type { Failure, JobFailure, ScheduledRunFailure } from './jobs/failure.ts';
export type { DatabaseScheduleOptions } from './jobs/schedules/options.ts';
export type { Witnesses } from './model/certification.ts';
export type { Duration } from './model/duration.ts';
export {
  type ErrorCode,
  type ErrorDetails,
  HoldfastError,
  type LossReason,
  type Outcome,
} from './model/errors.ts';
export type { Fenceable, GrantKind, GrantRecord } from './model/grant.ts';
export type {
  BulkRetryResult,
  DatabaseScheduleReport,
  DatabaseSchedules,
  EffectDetails,
  EffectReport,
  EffectResolution,
  Effects,
  JobAttempt,
  JobCounts,
  JobDetails,
  JobId,
  JobReport,
  JobState,
  JobSummary,
  Jobs,
  JobsOverview,
  ReportPage,
  ScheduledRunReport,
  TriggerResult,
} from './model/jobs.ts';
export { NonRetryableError } from './model/non-retryable.ts';
export type { Token } from './model/token.ts';
