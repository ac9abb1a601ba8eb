export {
  ExecutionError,
  type ExecutionResult,
  type ExecutionStats,
  ResourceLockedError,
} from './errors.ts';
export type { RedlockClient } from './keys.ts';
export type { Routine } from './redlock.ts';
// The default export matches redlock's, so applications only have to change the import path.
export { Lock, Redlock, Redlock as default, type RedlockAbortSignal } from './redlock.ts';
export type { RedlockOptions, Settings } from './settings.ts';
