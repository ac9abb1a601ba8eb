/**
 * `holdfast store copy --move` copies the locks out of PostgreSQL and switches that database's guard to the new backend.
 * The switch is one transaction and comes last, so the old backend stays in charge if the command is interrupted.
 */
import { createHash } from 'node:crypto';
import type { Backend, Status } from '../../backend/contract.ts';
import { type Copied, type CopyOptions, copy } from '../../backend/copy.ts';
import { openBackend } from '../../backend/open.ts';
import { systemClock } from '../../base/node/system.ts';
import { chooseDriver } from '../../database/postgres/clients/index.ts';
import { findServerError } from '../../database/postgres/errors.ts';
import { type Query, runStatements } from '../../database/postgres/gate.ts';
import { literal } from '../../database/postgres/literal.ts';
import { hasSchema } from '../../database/postgres/setup.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { importPeer } from '../../peer.ts';
import { MOVED_TO, PIN_SEARCH_PATH } from '../../postgres/facts.ts';
import { isPostgres, isRedis } from '../stores.ts';

/** How long to wait for open transactions. A frozen one hits the default `idleTimeout` first. */
const WAIT_MS_MAX = 30_000;

interface Move extends CopyOptions {
  readonly from: string;
  readonly to: string;
  readonly openTarget: () => Promise<Backend>;
}

/** Returns `undefined` if an earlier run has already finished the move. */
export async function move({
  from,
  to,
  openTarget,
  intoNonEmpty,
}: Move): Promise<Copied | undefined> {
  if (!isPostgres(from))
    throw invalidArgument(
      '--move only moves locks out of PostgreSQL. For other stores, leave it out.',
    );
  await using source = await openBackend(from, { create: false });
  await using target = await openTarget();
  const [old, next] = [await source.status(), await target.status()];
  if (old.backendId === retiredName(next)) return undefined;
  if (old.backendId!.startsWith(MOVED_TO))
    throw invalidArgument(
      `Nothing was copied, because the locks in this database have already moved (${old.backendId}). The second URL points to a different backend, or to one that has been restarted or restored since. To move the locks again, copy them from where they are now.`,
    );
  if (old.epoch === next.epoch)
    throw invalidArgument(
      'Both URLs point to the same store. Pass the new backend as the second URL.',
    );
  // Keep a Redis destination's backend ID, because its clients have that ID in their URL.
  const options = { intoNonEmpty, resumes: true, keepsBackendId: isRedis(to) };
  const copied = await copy(source, target, options);
  await switchOver(from, old, await target.status());
  return copied;
}

/** All Redis servers have the same ID by default, so only the epoch tells which one received the locks. */
function retiredName({ backendId, epoch }: Status): string {
  const hash = createHash('sha256').update(String(epoch)).digest('hex');
  // Backend IDs are limited to 64 characters.
  return `${MOVED_TO}${backendId!.slice(0, 46)}-${hash.slice(0, 8)}`;
}

async function switchOver(connectionString: string, old: Status, next: Status): Promise<void> {
  const { Pool } = await importPeer<typeof import('pg')>('pg', 'postgres:// URLs');
  const pool = new Pool({ connectionString, max: 1 }).on('error', () => {});
  try {
    const driver = await chooseDriver(pool);
    const hasGuard = await hasSchema(driver, systemClock);
    await runStatements(driver, systemClock, async (query) => {
      await query(`${PIN_SEARCH_PATH}; set local lock_timeout = ${WAIT_MS_MAX}`);
      if (hasGuard) await switchGuard(query, old, next);
      await retire(query, old, next);
    });
  } catch (error) {
    throw explain(error);
  } finally {
    await pool.end();
  }
}

async function switchGuard(query: Query, old: Status, next: Status): Promise<void> {
  const [oldName, newName] = [literal(old.backendId), literal(next.backendId)];
  // Every transaction under a lock has read `backend`, so locking that table waits for all of them. Its rows then reject
  // every token that the old backend issued, even one that's presented without a backend ID. The empty update of `floor`
  // fails the transactions whose snapshot is too old to see this change.
  await query(`lock table holdfast_guard.backend in access exclusive mode;
    insert into holdfast_guard.backend (backend_id, last_token)
      select distinct unnest(array[${oldName}, ${newName}]), ${old.lastToken}
      on conflict (backend_id) do update set schema = null, last_token = greatest(backend.last_token, excluded.last_token);
    update holdfast_guard.floor set token = token;
    update holdfast_guard.namespace_backend set backend_id = ${newName} where backend_id = ${oldName};
    insert into holdfast_guard.namespace_backend (namespace, backend_id, at)
      select '', ${newName}, clock_timestamp() where not exists (select from holdfast_guard.namespace_backend)`);
}

/**
 * Closes the old backend's sessions and renames it. Throws `conflict` if it has issued a token
 * since the copy.
 */
async function retire(query: Query, old: Status, next: Status): Promise<void> {
  await query('lock table holdfast.session in exclusive mode');
  const isUnchanged = await query(
    `select (epoch = ${literal(old.epoch)} and holdfast.last_token() = ${old.lastToken})::text as result from holdfast.meta`,
  );
  if (isUnchanged !== 'true')
    throw new HoldfastError(
      'conflict',
      "The locks weren't moved, because a process is still taking locks in PostgreSQL. Stop it and run this command again.",
    );
  await query(`select holdfast.begin_epoch(${literal(old.epoch)}, 0, ${literal(retiredName(next))});
    delete from holdfast.lock_request`);
}

function explain(error: unknown): unknown {
  if (!HoldfastError.is(error) || !findServerError(error)) return error;
  const fix =
    error.code === 'permission-denied'
      ? 'Run this command again as the role that owns the holdfast_guard schema'
      : 'Stop the processes that use the database and run this command again';
  const text = `Couldn't switch the database to the new backend. ${fix}. Cause: ${error.message}`;
  return new HoldfastError(error.code, text, { cause: error });
}
