/** The public API of `holdfast`. */
export type { Clock } from './base/clock.ts';
export type { Tracer } from './base/tracer.ts';
export type { AcquireOptions } from './client/acquire.ts';
export { Client, type ClientOptions, type CloseOptions, connect } from './client/client.ts';
export type { Grant } from './client/grant.ts';
export type { WaitOptions } from './client/limits.ts';
export type { Log, LogLevel } from './client/log.ts';
export type { Share } from './client/offline/share.ts';
export type { Barrier } from './client/recipes/barrier.ts';
export type { Cell } from './client/recipes/cell.ts';
export type { Counter } from './client/recipes/counter.ts';
export type { Election, Leader, Leadership, LeadOptions } from './client/recipes/election.ts';
export type { Group, GroupEvent, Member, Membership } from './client/recipes/group.ts';
export type { LockNames, LockOptions, QueueReport } from './client/recipes/lock.ts';
export type { RunOptions, TryResult } from './client/recipes/lockable.ts';
export type { MultiGrant } from './client/recipes/multi-lock.ts';
export type { OwnedLocks } from './client/recipes/owned/owned-locks.ts';
export type { ReadWriteLock } from './client/recipes/read-write-lock.ts';
export type { Permit, Semaphore } from './client/recipes/semaphore.ts';
export type { Spread, SpreadOptions } from './client/recipes/spread/spread.ts';
export type { Stock, StockReport } from './client/recipes/stock.ts';
export type { Transaction } from './client/recipes/transact.ts';
export type { Unique, UniqueClaim } from './client/recipes/unique.ts';
export type { View } from './client/recipes/view.ts';
export type { Observer } from './client/report/instrumentation.ts';
export type { Recurrence } from './client/schedule/expression.ts';
export type { LastRun, Schedule, ScheduleOptions } from './client/schedule/schedule.ts';
export type { ScheduledRun } from './client/schedule/scheduled-run.ts';
export type { WaitReport } from './client/waiting.ts';
export type { DatabaseGuard } from './database/guard.ts';
export type { DatabaseGuardOptions, DatabaseLockOptions } from './database/options.ts';
export type { WorkContext } from './database/transaction.ts';
export type { Claim, Engine, Identity, Mode, StoredRecord } from './engine/contract.ts';
export type { DirectoryOptions } from './engine/directory/options.ts';
export type { EtcdOptions } from './engine/etcd-options.ts';
export type { EngineTarget } from './engine/open.ts';
export type { PostgresOptions } from './engine/postgres/open.ts';
export type { RedisOptions } from './engine/redis/open.ts';
export type {
  AsJson,
  CronJobOptions,
  DatabaseSchedule,
  DatabaseTick,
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
} from './jobs/calls.ts';
export type { DatabaseScheduleOptions } from './jobs/ticks/options.ts';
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
export { NonRetryableError } from './model/non-retryable.ts';
export type { SealedToken } from './model/seal.ts';
export type { Token } from './model/token.ts';
export type {
  DatabaseScheduleReport,
  DatabaseSchedules,
  EffectDetails,
  EffectReport,
  EffectResolution,
  Effects,
  JobCounts,
  JobDetails,
  JobId,
  JobReport,
  JobState,
  JobSummary,
  Jobs,
  JobsOverview,
  ReportPage,
  TickJobReport,
} from './model/work.ts';
