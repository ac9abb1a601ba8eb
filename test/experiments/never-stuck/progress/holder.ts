/**
 * A process that gets killed or frozen inside a transaction. It begins the transaction on the first
 * message, and commits on the second.
 */
import { once } from 'node:events';
import { STORES } from '#support/stores/index.ts';
import { connect } from '../../../../packages/holdfast/src/client/client.ts';
import type { Foreign } from '../../../../packages/holdfast/src/database/orms/foreign.ts';
import type { RunningDatabase } from './databases.ts';

export interface HolderPlan extends Pick<RunningDatabase, 'store' | 'url'> {
  /** Used as the lock's name, the row's key, and the slow statement's label. */
  readonly name: string;
  /** The options to pass to `withLock`. */
  readonly options: { readonly ttl?: number };
  /** How long the slow statement takes, or 0 to skip it. */
  readonly seconds: number;
  readonly isGuarded: boolean;
}

const { store, url, name, options, seconds, isGuarded }: HolderPlan = JSON.parse(process.argv[2]!);
process.on('disconnect', () => process.exit());

const SLOW_STATEMENTS = {
  postgres: (tx: Foreign) => tx.query(`select pg_sleep(${seconds}), '${name}'`),
  mysql: (tx: Foreign) => tx.query(`select sleep(${seconds}), '${name}'`),
  mongodb: (session: Foreign) =>
    session.client
      .db()
      .collection('notes')
      .findOne(
        { _id: name, $where: `sleep(${seconds * 1_000}) || true` },
        { session, comment: name },
      ),
};

const notes = await (await STORES[store]()).open(url);
const log = (): void => {};
const holdfast = isGuarded ? await notes.guard({ log }) : undefined;
const lockClient = isGuarded ? undefined : await connect(url, { log });
process.send!('ready');
await once(process, 'message');
const woken = once(process, 'message');

async function callback(tx: unknown): Promise<void> {
  await notes.write(tx, name, 'holder');
  // The successor doesn't overwrite this second row, so it shows whether the holder committed.
  await notes.write(tx, `${name} trace`, 'holder');
  process.send!('holding');
  if (seconds > 0) await SLOW_STATEMENTS[store](tx);
  await woken;
}

const call =
  holdfast?.withLock(name, callback, options) ??
  lockClient!.withLock(name, () => notes.transaction(callback));
process.send!(
  await call.then(
    () => 'committed',
    (error) => `failed: ${error.code}`,
  ),
);
