// Load the shared types, or TypeScript can't name them in the declarations of a project that only
// imports this entry point.
export type {} from '../index.ts';
export type { FileChange } from './changes.ts';
export { type FileGuard, type FileGuardOptions, type Files, guardFiles } from './guard.ts';
