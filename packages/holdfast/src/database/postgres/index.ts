// Load the shared types, so that TypeScript can name them in the declaration files of a project
// that only imports this entry point.
export type {} from '../../guard/index.ts';
export type {} from '../../index.ts';
export type { Holdfast } from '../holdfast.ts';
export type { PostgresClient, TransactionOf } from './clients/index.ts';
export { createHoldfast, type PostgresHoldfastOptions } from './holdfast.ts';
export { type ProtectOptions, protectTable, unprotectTable } from './setup.ts';
