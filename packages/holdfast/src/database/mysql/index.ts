// Loads the shared types. Otherwise TypeScript cannot name them in the declarations of a user who imports only this entry point.
export type {} from '../../guard/index.ts';
export type {} from '../../index.ts';
export type { MysqlClient, MysqlTransaction } from './clients/index.ts';
export { createHoldfast, type MysqlHoldfastOptions } from './holdfast.ts';
