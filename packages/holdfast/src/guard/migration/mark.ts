/**
 * The high-water mark for a database's migrations: one row with the newest fencing token and the
 * accepted backends (PostgreSQL server processes).
 *
 * Accepting a backend and advancing the mark both update this row. An older migrator's backend is
 * therefore either listed when its successor reads the row, and gets terminated, or it arrives
 * later and is rejected.
 */
import type { Client } from 'pg';
import { sleep } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { GrantRecord } from '../../model/grant.ts';
import { sqlState } from '../../postgres/driver.ts';
import { type Schema, stepsSql, toSteps, versionSql } from '../../postgres/steps.ts';
import { compareVersion, retryWhileBusy } from '../../postgres/upgrade.ts';
import { type Backend, execute, type MigrationConnection } from './database.ts';
import { SOURCES } from './sql/gen/sources.ts';

export type Migrator = Pick<GrantRecord, 'token' | 'sessionId' | 'backendId'>;

const END_MS_MAX = 60_000;
const END_POLL_MS = 50;

const SCHEMA: Schema = { name: 'holdfast_migration', steps: toSteps(SOURCES) };

/**
 * Fences off earlier migrators, so that they can't run another statement. Returns whether the
 * previous migration failed or was interrupted.
 *
 * Throws `conflict` if that migration left invalid indexes. Can also throw `stale-token`,
 * `backend-mismatch`, or `unsupported`.
 */
export async function takeOver(client: Client, migrator: Migrator): Promise<boolean> {
  await retryWhileBusy(SCHEMA, () => install(client), { findState: sqlState });
  const backends = await raiseMark(client, migrator);
  if (backends.length === 0) return false;
  await endBackends(client, backends);
  await ensureNoInvalidIndexes(client);
  await forgetBackends(client, migrator);
  return true;
}

/**
 * Adds a connection's backend to the list. Throws `stale-token` if a newer migrator has taken over.
 */
export async function acceptBackend(
  { client, backend }: MigrationConnection,
  migrator: Migrator,
): Promise<void> {
  const entry = client.escapeLiteral(JSON.stringify([backend]));
  await setBackends(client, migrator, `backends || ${entry}::jsonb`);
}

/**
 * Clears the list. Call this once every listed backend has stopped. Throws `stale-token` if a newer
 * migrator has taken over.
 */
export async function forgetBackends(client: Client, migrator: Migrator): Promise<void> {
  await setBackends(client, migrator, `'[]'`);
}

async function install(client: Client): Promise<void> {
  const read = `select ${versionSql(SCHEMA.name)} as version`;
  const [row] = await execute<{ version: string | null }>(client, read);
  if (compareVersion(SCHEMA, row!.version) === 'older') await execute(client, stepsSql(SCHEMA));
}

async function setBackends(
  client: Client,
  { token, sessionId }: Migrator,
  value: string,
): Promise<void> {
  const rows = await execute(
    client,
    `update holdfast_migration.mark set backends = ${value}
     where token = ${token} and session = ${client.escapeLiteral(sessionId)} returning 1`,
  );
  if (rows.length > 0) return;
  throw new HoldfastError(
    'stale-token',
    `Stale fencing token ${token}: a newer migrator has taken over.`,
    {
      token,
    },
  );
}

/**
 * Advances the mark, and returns earlier migrators' backends. They stay listed until they've
 * exited, because this migrator could be paused too.
 */
async function raiseMark(
  client: Client,
  { token, sessionId, backendId = '' }: Migrator,
): Promise<Backend[]> {
  type Row = { backend_id: string; token: string; session: string; backends: Backend[] };
  const [row] = await execute<Row>(
    client,
    `insert into holdfast_migration.mark as mark (backend_id, token, session)
     values (${client.escapeLiteral(backendId)}, ${token}, ${client.escapeLiteral(sessionId)})
     on conflict (is_only) do update set token = excluded.token, session = excluded.session
       where mark.backend_id = excluded.backend_id and mark.token < excluded.token;
     select * from holdfast_migration.mark`,
  );
  const { backend_id: pinned, session, backends } = row!;
  const mark = Number(row!.token);
  if (pinned !== backendId) {
    const text = `Earlier migrations of this database used a different lock backend (${pinned}). Use the same --url everywhere. To switch backends, make sure that no migration is running, and then run \`DELETE FROM holdfast_migration.mark\`.`;
    throw new HoldfastError('backend-mismatch', text);
  }
  if (mark === token && session === sessionId) return backends;
  const text = `Stale fencing token ${token}: a newer migrator has taken over with token ${mark}.`;
  throw new HoldfastError('stale-token', text, { token, mark });
}

async function endBackends(client: Client, backends: readonly Backend[]): Promise<void> {
  const untilMs = systemClock.now() + END_MS_MAX;
  for (;;) {
    // PostgreSQL hides the start time of another role's backend, so a null start time counts as a
    // match.
    const alive = await execute<{ pid: number }>(
      client,
      `set local role none;
       select live.pid, pg_terminate_backend(live.pid)
       from pg_stat_activity live
       join jsonb_to_recordset(${client.escapeLiteral(JSON.stringify(backends))}) as listed (pid int, started text, role oid)
         on live.pid = listed.pid and live.usesysid = listed.role
       where live.pid <> pg_backend_pid()
         and (live.backend_start is null or extract(epoch from live.backend_start)::text = listed.started)`,
    );
    if (alive.length === 0) return;
    if (systemClock.now() > untilMs) {
      const text = `The previous migrator's server processes (${alive.map(({ pid }) => pid).join(', ')}) didn't exit after being terminated. Look for them in pg_stat_activity, and then try again.`;
      throw new HoldfastError('deadline-exceeded', text);
    }
    await sleep(systemClock, END_POLL_MS);
  }
}

/**
 * Rerunning `CREATE INDEX CONCURRENTLY IF NOT EXISTS` would report success but leave the index
 * unusable.
 */
async function ensureNoInvalidIndexes(client: Client): Promise<void> {
  const repairs = await execute<{ statement: string }>(
    client,
    `select format('DROP INDEX CONCURRENTLY %s.%I;', relnamespace::regnamespace, relname) as statement
     from pg_index join pg_class on pg_class.oid = indexrelid
     where not indisvalid and relkind = 'i'
       and not exists (select from pg_stat_progress_create_index where index_relid = indexrelid)`,
  );
  if (repairs.length === 0) return;
  const statements = repairs.map(({ statement }) => ` ${statement}`).join('');
  const text = `The previous migration didn't finish, and the database has invalid indexes. Undo anything else that its last step did, drop the indexes, and migrate again. To drop them, run:${statements}`;
  throw new HoldfastError('conflict', text);
}
