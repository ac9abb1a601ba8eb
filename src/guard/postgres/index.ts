export type { PostgresClient, TransactionOf } from './clients/index.ts';
export {
  guardPostgres,
  type OnceOptions,
  type PostgresEnterOptions,
  type PostgresGuard,
  type PostgresGuardOptions,
} from './guard.ts';
export { type ProtectOptions, protectTable, unprotectTable } from './setup.ts';
