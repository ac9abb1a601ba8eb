/**
 * Checks at startup that queries on `tx` really run in the transaction, no matter what has patched
 * the client. The check doesn't count as a user callback, so the ORM's subscribers aren't notified.
 */
import { HoldfastError } from '../../model/errors.ts';
import type { Database } from '../database.ts';
import { transactInternally } from '../transact.ts';
import { type Transaction, WAIT_MS } from '../transaction.ts';
import type { Bridge, SqlClient } from './bridge.ts';
import { explainTypeError, unsuitableLibrary } from './foreign.ts';
import { chooseSender } from './senders.ts';

const STATEMENT = 'select 1';

/** Throws `unsupported` if the client fails the check, and passes on database errors. */
export async function probeTx(database: Database, sql: SqlClient | undefined): Promise<void> {
  const { contexts, clock } = database;
  if (!sql && !contexts.isInUse) return;
  const probe = async (open: Transaction): Promise<void> => {
    if (sql) await probeHandles(open, sql.bridge);
    if (!contexts.isInUse) return;
    await contexts.probe(open);
    for (const exit of listExits(sql)) await contexts.enter(open, () => probeExit(exit));
  };
  await transactInternally(database, {}, (open) => {
    // With a pool of one, a query that bypasses the transaction would wait forever for a
    // connection.
    const giveUp = () =>
      open.abort(unsuitableLibrary('a query sent through its tx got no response'));
    open.onEnd(clock.wakeAt(clock.now() + WAIT_MS, giveUp));
    return open.unlessAborted(probe(open).catch(explainTypeError));
  });
}

async function probeHandles(open: Transaction, bridge: Bridge | undefined): Promise<void> {
  for (const handle of [open.tx, ...(bridge?.listHandles?.(open.tx) ?? [])]) {
    const before = open.keepAlive.statements;
    await chooseSender(handle)(STATEMENT);
    if (open.keepAlive.statements === before)
      throw unsuitableLibrary("queries sent through its tx don't reach Holdfast's transaction");
  }
}

function listExits(sql: SqlClient | undefined): (() => PromiseLike<unknown>)[] {
  const { bridge, client } = sql ?? {};
  if (bridge) return [() => bridge.sendToPool(STATEMENT)];
  if (!client?.$extends) return [];
  return [() => client.$queryRawUnsafe(STATEMENT), () => client.$transaction(async () => {})];
}

async function probeExit(exit: () => PromiseLike<unknown>): Promise<void> {
  const isRejected = await exit().then(
    () => false,
    (error) => HoldfastError.is(error, 'invalid-argument'),
  );
  if (!isRejected)
    throw unsuitableLibrary("callbacks can't be prevented from querying its pool directly");
}
