/** Rejects the MySQL and MariaDB setups where two servers could each grant the same lock. */
import { HoldfastError } from '../../model/errors.ts';
import { findErrorNumber } from './errors.ts';
import { type Query, selectValue } from './sql.ts';

export interface Product {
  readonly version: string;
  readonly isMariaDb: boolean;
}

/** Accepts `read_only` as either a number or a name, such as `OFF`. */
export const READ_ONLY_SQL = `concat(@@read_only) not in ('0', 'OFF')`;
/** An unknown variable, a table that the user can't read, and a missing table. */
const UNREADABLE = [1193, 1142, 1146];
const ADVICE = 'Use a server with a single primary, or set `locks` to a Redis or etcd URL.';

/** Throws `unsupported` for servers that are only compatible with MySQL's protocol. */
export async function identifyServer(query: Query): Promise<Product> {
  const version = await selectValue(query, 'version()');
  const name = /vitess|planetscale|tidb/i.exec(version)?.[0];
  if (!name) return { version, isMariaDb: version.includes('MariaDB') };
  throw new HoldfastError(
    'unsupported',
    `This server is ${name}, where Holdfast can't find and kill a paused lock holder's transaction. Use MySQL or MariaDB, or write an adapter for this database with holdfast/guard/custom.`,
  );
}

/** Throws `unsupported` unless the server appears to be the only one that accepts writes. */
export async function ensureOnlyPrimary(query: Query, { isMariaDb }: Product): Promise<void> {
  for (const [condition, problem] of listProblems(isMariaDb))
    if (await isTrue(query, condition)) throw new HoldfastError('unsupported', problem);
}

function listProblems(isMariaDb: boolean): [condition: string, problem: string][] {
  const isReplicating = isMariaDb
    ? `exists (select 1 from information_schema.global_status where variable_name = 'SLAVES_RUNNING' and variable_value > 0)`
    : `exists (select 1 from performance_schema.replication_connection_status where service_state = 'ON' and channel_name not like 'group_replication%')`;
  return [
    [
      `${READ_ONLY_SQL} or @@innodb_read_only`,
      "This server is read-only, so it can't store locks. Connect to the primary instead of a replica.",
    ],
    [
      '@@wsrep_on',
      `Holdfast can't store locks in a Galera cluster, because its nodes can return stale reads. ${ADVICE}`,
    ],
    [
      '@@group_replication_group_name is not null and not @@group_replication_single_primary_mode',
      `Holdfast can't store locks in a multi-primary replication group, because its members can return stale reads. ${ADVICE}`,
    ],
    [
      isReplicating,
      `This server accepts writes while it replicates from another server, so both could grant the same lock. ${ADVICE}`,
    ],
  ];
}

/** A condition counts as false if this server doesn't have the feature, or hides it from this user. */
async function isTrue(query: Query, condition: string): Promise<boolean> {
  try {
    return (await selectValue(query, `if(${condition}, 1, 0)`)) === '1';
  } catch (error) {
    if (UNREADABLE.includes(findErrorNumber(error))) return false;
    throw error;
  }
}

/** Returns a warning if a crash could make the server forget a lock that it has granted. */
export async function checkDurability(query: Query): Promise<string | undefined> {
  if (await isTrue(query, '@@innodb_flush_log_at_trx_commit in (1, 3)')) return undefined;
  return "MySQL doesn't flush each commit to disk, so a crash can lose locks that are still held. Guards still keep their holders apart. Set innodb_flush_log_at_trx_commit to 1.";
}
