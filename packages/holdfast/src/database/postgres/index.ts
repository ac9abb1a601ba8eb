// Loads the shared types. Otherwise TypeScript cannot name them in the declarations of a user who imports only this entry point.
export type {} from '../../guard/index.ts';
export type {} from '../../index.ts';
export type { Holdfast } from '../holdfast.ts';
export type { PostgresClient, TransactionOf } from './clients/index.ts';
export { createHoldfast, type PostgresHoldfastOptions } from './holdfast.ts';
export { type ProtectOptions, protectTable, unprotectTable } from './setup.ts';
