// Loads the shared types. Otherwise TypeScript cannot name them in the declarations of a user who imports only this entry point.
export type {} from '../index.ts';
export type { FileChange } from './changes.ts';
export { type FileGuard, type FileGuardOptions, type Files, guardFiles } from './guard.ts';
