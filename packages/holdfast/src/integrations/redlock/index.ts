export {
  ExecutionError,
  type ExecutionResult,
  type ExecutionStats,
  ResourceLockedError,
} from './errors.ts';
export type { RedlockClient } from './keys.ts';
export type { Routine } from './redlock.ts';
// The default export is that of redlock, so that a program changes only the path of its import.
export { Lock, Redlock, Redlock as default, type RedlockAbortSignal } from './redlock.ts';
export type { RedlockOptions, Settings } from './settings.ts';
