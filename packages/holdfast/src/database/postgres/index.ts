export type { DatabaseGuard } from '../guard.ts';
export type { PostgresClient, TransactionOf } from './clients/index.ts';
export { guardPostgres, type PostgresGuardOptions } from './guard.ts';
export { type ProtectOptions, protectTable, unprotectTable } from './setup.ts';
