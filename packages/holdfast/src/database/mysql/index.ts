// Load the shared types, so that TypeScript can name them in the declaration files of a project
// that only imports this entry point.
export type {} from '../../guard/index.ts';
export type {} from '../../index.ts';
export type { MysqlClient, MysqlTransaction } from './clients/index.ts';
export { createHoldfast, type MysqlHoldfastOptions } from './holdfast.ts';
