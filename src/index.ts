/** The public API of `holdfast`. */
export type { Bytes } from './base/bytes.ts';
export type { Clock } from './base/clock.ts';
export type { Random } from './base/random.ts';
export type { Attributes, ReadField, Span, SpanOptions, Tracer } from './base/tracer.ts';
export {
  Client,
  type ClientOptions,
  type ClientStats,
  type CloseOptions,
  connect,
} from './client.ts';
export type {
  CallOptions,
  Capabilities,
  Engine,
  Operator,
  Status,
  TxnOptions,
} from './engine/contract.ts';
export type { Duration } from './model/duration.ts';
export {
  type ErrorCode,
  type ErrorDetails,
  HoldfastError,
  type LossReason,
  type Outcome,
} from './model/errors.ts';
export type { Fenceable, GrantKind, GrantRecord } from './model/grant.ts';
export type { SealedToken, Sealer, SealRequest } from './model/seal.ts';
export type { Token } from './model/token.ts';
export type { Compare, KeyValue, Revision } from './model/transaction.ts';
export type { Share, ShareInit } from './offline/share.ts';
export { openEngine } from './open-engine.ts';
export type { Identity } from './recipes/authority/authority.ts';
export type { Refusal } from './recipes/authority/refusals.ts';
export type { StaleOptions, StaleReport } from './recipes/authority/stale.ts';
export type { Barrier } from './recipes/barrier.ts';
export type { WaitOptions } from './recipes/call/interruption.ts';
export type { LevelLogger, Log, LogFields, LogLevel } from './recipes/call/log.ts';
export type { Counter } from './recipes/counter.ts';
export type {
  CampaignOptions,
  Election,
  Leader,
  Leadership,
  LeadOptions,
} from './recipes/election.ts';
export type { DetachOptions, Grant } from './recipes/grant.ts';
export type { Group, GroupEvent, JoinOptions, Member, Membership } from './recipes/group.ts';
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
} from './recipes/instrumentation.ts';
export type { Claim, ClaimRecord } from './recipes/line/claim.ts';
export type { ClaimStatus, ForceReleaseOptions, LineReport } from './recipes/line/inspect.ts';
export type { AcquireOptions, TryOptions, WaitReport } from './recipes/line/lock-claim.ts';
export type { Lockable, RunOptions, TtlOptions } from './recipes/line/lockable.ts';
export type { FenceOptions, TryResult } from './recipes/line/run-with-grant.ts';
export type { Lock, LockOptions } from './recipes/lock.ts';
export type { MultiGrant, MultiLock } from './recipes/multi-lock.ts';
export type { ReadWriteLock, ReadWriteMode } from './recipes/read-write-lock.ts';
export type { ResumeOptions } from './recipes/resume.ts';
export type { Permit, Semaphore } from './recipes/semaphore.ts';
export type { HealthCheck } from './recipes/session/health.ts';
export type { Renewal } from './recipes/session/session.ts';
export type { ShareRecord, Stock, StockReport } from './recipes/stock.ts';
export type {
  Cell,
  Transaction,
  VersionedValue,
} from './recipes/transact.ts';
export type { Unique, UniqueClaim } from './recipes/unique.ts';
export type { View } from './recipes/view.ts';
export type { Recurrence } from './schedule/expression.ts';
export type { ScheduleStatus } from './schedule/records.ts';
export type { Schedule } from './schedule/schedule.ts';
export type { ScheduleOptions } from './schedule/scheduler.ts';
export type { HistoryOptions, Schedules } from './schedule/schedules.ts';
export type { TickReport } from './schedule/state.ts';
export type { Job, Tick } from './schedule/tick.ts';
