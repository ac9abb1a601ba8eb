/**
 * Runs a transaction on a connection of `pg`, with as many round trips as a plain one. ORMs and query builders put
 * their own transaction object on top of that connection.
 */

import type { EventEmitter } from 'node:events';
import { controlError } from '../../../guard/contract.ts';
import { invalidArgument } from '../../../model/errors.ts';
import type { DriverBridge, Wrap } from '../../orms/bridge.ts';
import type { Foreign } from '../../orms/foreign.ts';
import { hasTriedToEnd } from '../../orms/index.ts';
import { unsuitableClient } from '../errors.ts';
import type { Driver, Query, Transaction } from '../transaction.ts';

export interface BorrowedConnection {
  /** Sends a text of the guard, which may have several statements. */
  readonly send: Query;
  readonly isBusy?: () => boolean;
  /** The connection for the work. It passes each statement to `Transaction.checkStatement` first. */
  readonly checked: Foreign;
  /** Keeps the pool from using the connection again. */
  discard(error: unknown): void;
}

export function poolDriver(pool: Foreign, wrap?: Wrap): Driver {
  if (!pool.listeners('acquire').includes(outliveErrors)) pool.on('acquire', outliveErrors);
  const transact = async (transaction: Transaction): Promise<void> => {
    const client = await pool.connect();
    await runOnClient(transaction, client, { wrap, release: (broken) => client.release(broken) });
  };
  return { transact, pool, poolSize: pool.options?.max, reveal: () => pool };
}

/**
 * A newer holder ends the backend of a transaction that the application has fenced itself. `pg` would end the process
 * then, because nothing listens to a client that is in use. With a listener, its next query fails.
 */
function outliveErrors(client: EventEmitter): void {
  if (!client.listeners('error').includes(ignore)) client.on('error', ignore);
}

function ignore(): void {}

export function bridgeDriver({ acquire, wrap, pool, poolSize, reveal }: DriverBridge): Driver {
  const transact = async (transaction: Transaction): Promise<void> => {
    const { connection, release } = await acquire();
    await runOnClient(transaction, connection, { wrap, release });
  };
  return { transact, pool, poolSize, reveal };
}

async function runOnClient(
  transaction: Transaction,
  client: Foreign,
  { wrap, release }: { readonly wrap: Wrap | undefined; release(isBroken: boolean): void },
): Promise<void> {
  let isBroken = false;
  const discard = (): void => {
    isBroken = true;
  };
  const send = async (text: string) =>
    [await client.query(text)].flat().findLast(({ rows }) => rows.length > 0)?.rows[0].answer;
  const isBusy = (): boolean => client.readyForQuery === false;
  // If the connection fails between two queries, the client emits an event, which would otherwise end the process.
  client.on('error', transaction.loseConnection);
  client.on('notice', transaction.onNotice);
  try {
    const checked = checkedClient(client, transaction);
    await runOnConnection(transaction, { send, isBusy, checked, discard }, wrap);
  } finally {
    if (!isBroken) client.off('error', transaction.loseConnection);
    client.off('notice', transaction.onNotice);
    release(isBroken);
  }
}

export async function runOnConnection(
  transaction: Transaction,
  connection: BorrowedConnection,
  wrap: Wrap | undefined,
): Promise<void> {
  if (!transaction.isOpening) return;
  if (!wrap) return await transact(transaction, connection, connection.checked);
  let outcome: Promise<void> | undefined;
  const work = async (tx: Foreign): Promise<void> => {
    if (!transaction.hasLibraryBegun)
      throw unsuitableClient('it sends its statements past the guard');
    outcome = transact(transaction, connection, tx);
    await outcome;
  };
  // Knex settles before the work has ended if the work calls `commit` or `rollback`.
  await wrap(connection.checked, work).finally(() => outcome);
}

async function transact(transaction: Transaction, connection: BorrowedConnection, tx: Foreign) {
  const { opening, closing } = transaction.plan;
  const send = (...texts: string[]) =>
    transaction.unlessInterrupted(connection.send(texts.join('; ')));
  const ensureUsable = (): void => {
    if (hasTriedToEnd(tx)) throw controlError('commit or rollback');
  };
  try {
    const answer = await send('begin', ...opening);
    await transaction.lend({
      tx,
      query: send,
      answer,
      isBusy: connection.isBusy,
      finish: ensureUsable,
    });
    await send(...closing, 'commit');
  } catch (error) {
    await send('rollback').catch(connection.discard);
    throw error;
  }
}

function checkedClient(client: Foreign, transaction: Transaction): Foreign {
  const query = (...args: Foreign[]): unknown => {
    const text = args[0]?.text ?? args[0];
    if (transaction.isLibraryControl(text)) return answer(args, undefined);
    const refusal = transaction.checkStatement(text);
    return refusal ? answer(args, refusal) : client.query(...args);
  };
  const own: Foreign = { query, release: refuseRelease, end: refuseRelease };
  return new Proxy(client, { get: (_, name) => (Object.hasOwn(own, name) ? own : client)[name] });
}

/** Answers a query without sending it. Like `pg`, it answers to the callback, to the query object, or with a promise. */
function answer(args: readonly Foreign[], error: Error | undefined): unknown {
  const [query] = args;
  const isObject = typeof query?.submit === 'function';
  const report =
    [...args, query?.callback].find((one) => typeof one === 'function') ??
    (isObject && (() => query.handleError(error)));
  if (!report) return error ? Promise.reject(error) : Promise.resolve({ rows: [] });
  process.nextTick(report, error, { rows: [] });
  return isObject ? query : undefined;
}

/** After a release, the pool would give the connection to another task, which would write within this transaction. */
function refuseRelease(): never {
  const text =
    '`release` and `end` are not allowed here: the guard returns the connection to the pool when the work has ended';
  throw invalidArgument(text);
}
