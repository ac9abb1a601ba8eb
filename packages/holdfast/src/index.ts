/** The public API of `holdfast`. */
export type { Clock } from './base/clock.ts';
export type { Random } from './base/random.ts';
export type { Attributes, ReadField, Span, SpanOptions, Tracer } from './base/tracer.ts';
export type { AcquireOptions, TryOptions } from './client/acquire.ts';
export {
  Client,
  type ClientOptions,
  type ClientStats,
  type CloseOptions,
  connect,
} from './client/client.ts';
export type { DetachOptions, Grant } from './client/grant.ts';
export type { FollowOptions, WaitOptions } from './client/limits.ts';
export type { LevelLogger, Log, LogFields, LogLevel } from './client/log.ts';
export type { Share, ShareInit } from './client/offline/share.ts';
export type { Barrier } from './client/recipes/barrier.ts';
export type { Cell } from './client/recipes/cell.ts';
export type { Counter } from './client/recipes/counter.ts';
export type {
  CampaignOptions,
  Election,
  Leader,
  Leadership,
  LeadOptions,
} from './client/recipes/election.ts';
export type { Group, GroupEvent, JoinOptions, Member, Membership } from './client/recipes/group.ts';
export type { ForceReleaseOptions, Lock, LockOptions, QueueReport } from './client/recipes/lock.ts';
export type {
  ExclusiveOptions,
  FenceOptions,
  Lockable,
  RunOptions,
  TryResult,
  TtlOptions,
} from './client/recipes/lockable.ts';
export type { MultiGrant, MultiLock } from './client/recipes/multi-lock.ts';
export type { OwnedLockOptions, OwnedLocks } from './client/recipes/owned/owned-locks.ts';
export type { ReadWriteLock, ReadWriteMode } from './client/recipes/read-write-lock.ts';
export type { ResumeOptions } from './client/recipes/resume.ts';
export type { Permit, Semaphore } from './client/recipes/semaphore.ts';
export type { Spread, SpreadOptions } from './client/recipes/spread/spread.ts';
export type { ShareRecord, Stock, StockReport } from './client/recipes/stock.ts';
export type { Transaction } from './client/recipes/transact.ts';
export type { Unique, UniqueClaim } from './client/recipes/unique.ts';
export type { View } from './client/recipes/view.ts';
export type {
  AcquireResult,
  HoldEnd,
  Observer,
  RecipeEvent,
  RecipeKind,
  SchedulerEvent,
  SchedulerStatus,
  TickEnd,
  TickStart,
} from './client/report/instrumentation.ts';
export type { Refusal } from './client/report/refusals.ts';
export type { Recurrence } from './client/schedule/expression.ts';
export type { ScheduleStatus } from './client/schedule/records.ts';
export type { Schedule } from './client/schedule/schedule.ts';
export type { ScheduleOptions } from './client/schedule/scheduler.ts';
export type { HistoryOptions, Schedules } from './client/schedule/schedules.ts';
export type { TickReport } from './client/schedule/state.ts';
export type { ScheduleWork, Tick, TickRecord } from './client/schedule/tick.ts';
export type { SealOptions } from './client/seals.ts';
export type { HealthCheck } from './client/session/health.ts';
export type { Renewal } from './client/session/session.ts';
export type { SessionOptions } from './client/session/sessions.ts';
export type { OnWait, WaitReport } from './client/waiting.ts';
export type { Claim, Engine, Identity, Mode, Queue, StoredRecord } from './engine/contract.ts';
export type { DirectoryOptions } from './engine/directory/options.ts';
export type { EtcdOptions } from './engine/etcd-options.ts';
export type { EngineOptions, EngineTarget } from './engine/open.ts';
export { openEngine } from './engine/open.ts';
export type { PostgresOptions } from './engine/postgres/open.ts';
export type { RedisTarget } from './engine/redis/drivers/connector.ts';
export type { RedisOptions } from './engine/redis/open.ts';
export type { Witnesses } from './model/certification.ts';
export type { Duration } from './model/duration.ts';
export type { HoldfastErrorOptions, SealFault } from './model/errors.ts';
export {
  ERROR_CODES,
  type ErrorCode,
  type ErrorDetails,
  HoldfastError,
  KEY_VALUE_ERROR_CODES,
  type LossReason,
  type Outcome,
} from './model/errors.ts';
export type { Fenceable, GrantKind, GrantRecord } from './model/grant.ts';
export type { SealedToken } from './model/seal.ts';
export type { TimeLimitOption } from './model/time-limit.ts';
export type { Token } from './model/token.ts';
export type { PgPool, PgPoolClient } from './postgres/driver.ts';
