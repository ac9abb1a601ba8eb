export type { MysqlClient, MysqlTransaction } from './clients/index.ts';
export { guardMysql, type MysqlGuardOptions } from './guard.ts';
