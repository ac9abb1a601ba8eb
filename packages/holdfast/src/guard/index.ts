/** `holdfast/guard`: the types that guards share, and those of `db` and its jobs. Each guard is an entry point of its own. */

export type { DatabaseGuard } from '../database/guard.ts';
export type { DatabaseGuardOptions, DatabaseLockOptions } from '../database/options.ts';
export type { WorkContext } from '../database/transaction.ts';
// Loads the types of `db.client`, so that TypeScript can name them in the declarations of a user.
export type {} from '../index.ts';
export type {
  AsJson,
  CronJobOptions,
  DatabaseSchedule,
  DatabaseTick,
  EffectCall,
  EffectOptions,
  EffectRecovery,
  EnqueueOptions,
  InTransaction,
  Job,
  JobHandle,
  JobOptions,
  OnceOptions,
} from '../jobs/calls.ts';
export type { DatabaseScheduleOptions } from '../jobs/ticks/options.ts';
export type { GrantData } from '../model/grant.ts';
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
} from '../model/work.ts';
export type { AdmissionEvent, GuardOptions, RefusalEvent } from './grants/guard-options.ts';
export type { PresentedGrant } from './grants/presented-grant.ts';
export type { Guard } from './guard.ts';
