/** The PostgreSQL engine. */
export type {
  Driver,
  ListenHandlers,
  PgClient,
  PgPool,
} from './driver.ts';
export {
  openPostgresEngine,
  type PostgresConnection,
  type PostgresOptions,
  type PostgresUrlOptions,
} from './open.ts';
