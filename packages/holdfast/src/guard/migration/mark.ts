/**
 * The mark of a database's migrations: one row with the newest token, and the backends that were admitted.
 *
 * Admitting a backend and raising the mark change the same row. So an old backend is either listed when the successor
 * reads the row, and is then ended, or it comes later and is refused.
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
 * When this resolves, no earlier migrator can run another statement. Returns whether the last one was interrupted or
 * has failed. Errors: `stale-token`, `wrong-lock`, `unsupported`; `conflict` if that one has left something to repair.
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

/** Errors: `stale-token`. */
export async function acceptBackend(
  { client, backend }: MigrationConnection,
  migrator: Migrator,
): Promise<void> {
  const entry = client.escapeLiteral(JSON.stringify([backend]));
  await setBackends(client, migrator, `backends || ${entry}::jsonb`);
}

/** Call this when no listed backend works any more. Errors: `stale-token`. */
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
    `stale: a newer migrator has taken over from token ${token}`,
    {
      token,
    },
  );
}

/** Returns the backends of earlier migrators. They stay listed until they are gone, since this one may be paused too. */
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
    const text = `earlier migrations of this database took their lock elsewhere (${pinned}): use the same --url everywhere. To change it, make sure that no migration runs, then DELETE FROM holdfast_migration.mark`;
    throw new HoldfastError('backend-mismatch', text);
  }
  if (mark === token && session === sessionId) return backends;
  const text = `stale: the migrator with token ${mark} has taken over from token ${token}`;
  throw new HoldfastError('stale-token', text, { token, mark });
}

async function endBackends(client: Client, backends: readonly Backend[]): Promise<void> {
  const untilMs = systemClock.now() + END_MS_MAX;
  for (;;) {
    // The start of another role's backend is hidden. It must not pass for gone.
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
      const text = `the backends ${alive.map(({ pid }) => pid).join(', ')} of the previous migrator do not end: look for them in pg_stat_activity, and try again`;
      throw new HoldfastError('deadline-exceeded', text);
    }
    await sleep(systemClock, END_POLL_MS);
  }
}

/** A repeated `CREATE INDEX CONCURRENTLY IF NOT EXISTS` would report success, and leave the index unusable. */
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
  const text = `the previous migration did not finish, and there are invalid indexes. Undo what else its last step has done, drop them, and migrate again:${statements}`;
  throw new HoldfastError('conflict', text);
}
