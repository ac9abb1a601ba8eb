/**
 * The contracts for guards of your own (docs/guides/write-your-own.md), the types that all guards share, and the keys for
 * sealed tokens. Each guard of Holdfast is an entry point of its own.
 */

export type { DatabaseAdapter, TransactionScope } from '../database/adapter/contract.ts';
export { guardDatabase } from '../database/adapter/guard.ts';
export type { TransactionContext } from '../database/context/contract.ts';
export type { DatabaseGuard } from '../database/guard.ts';
export type {
  DatabaseEnterOptions,
  DatabaseFenceOptions,
  DatabaseFollowOptions,
  DatabaseGuardOptions,
  DatabaseLockOptions,
  RepeatOption,
} from '../database/options.ts';
export type { WorkContext } from '../database/transaction.ts';
export type {
  AsJson,
  CronJobOptions,
  DatabaseSchedule,
  DatabaseTick,
  EffectCall,
  EffectOptions,
  EffectRecovery,
  InTransaction,
  Job,
  JobCalls,
  JobHandle,
  JobOptions,
  OnceOptions,
} from '../jobs/calls.ts';
export type { GrantData, GrantLike, HeldGrant, LockKind } from '../model/grant.ts';
export type {
  SealClaims,
  SealExpectation,
  SealedToken,
} from '../model/seal.ts';
export { type PublicSealKey, readSealKeys } from '../model/seal-keys.ts';
export type {
  DatabaseScheduleReport,
  DatabaseSchedules,
  DatabaseWaitOptions,
  EffectDetails,
  EffectReport,
  EffectResolution,
  Effects,
  JobCounts,
  JobDetails,
  JobFilter,
  JobId,
  JobOperations,
  JobReport,
  JobState,
  JobSummary,
  Jobs,
  JobsOverview,
  PageOptions,
  ReportPage,
  RetryOptions,
  TickJobReport,
  TriggerOptions,
} from '../model/work.ts';
export type { TokenRule } from './fence.ts';
export {
  type Gate,
  type GateEnterOptions,
  type GateHandle,
  type GateOptions,
  openGate,
} from './gate/gate.ts';
export type { Admission, TurnstileOptions } from './gate/turnstile.ts';
export type {
  AdmissionEvent,
  GuardOptions,
  LockClient,
  RefusalEvent,
  SealRule,
  WitnessOption,
} from './grants/guard-options.ts';
export type { GrantCarrier, PresentedGrant } from './grants/presented-grant.ts';
export type { EnterOptions, Guard } from './guard.ts';
export type { WriteOptions } from './handle.ts';
export {
  guardResource,
  type MarkCheck,
  type MarkChecks,
  type Resource,
  type ResourceGuard,
  type ResourceScope,
} from './resource/guard.ts';
export {
  type FetchedSealKeys,
  type FetchSealKeysOptions,
  fetchSealKeys,
} from './seals/fetched-seal-keys.ts';
export {
  type SealKey,
  type SealKeySet,
  sealKeySet,
  verifySeal,
} from './seals/seal.ts';
