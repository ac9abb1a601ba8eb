export type { FileChange } from './changes.ts';
export { type FileGuard, type FileGuardOptions, type Files, guardFiles } from './guard.ts';
