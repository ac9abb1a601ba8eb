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
  /** Names the lock, a note and the slow statement. */
  readonly name: string;
  /** The URL of the locks, unless the guard keeps them in its database. */
  readonly locks: string | undefined;
  /** The options of `withLock`. */
  readonly options: { readonly ttl?: number };
  /** The length of the slow statement, or 0 for none. */
  readonly seconds: number;
  readonly isGuarded: boolean;
}

const { store, url, name, locks, options, seconds, isGuarded }: HolderPlan = JSON.parse(
  process.argv[2]!,
);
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
const holdfast = isGuarded ? await notes.guard({ locks, log }) : undefined;
const lockClient = isGuarded ? undefined : await connect(locks ?? url, { log });
process.send!('ready');
await once(process, 'message');
const woken = once(process, 'message');

async function work(tx: unknown): Promise<void> {
  await notes.write(tx, name, 'holder');
  // The successor does not overwrite this note.
  await notes.write(tx, `${name} trace`, 'holder');
  process.send!('holding');
  if (seconds > 0) await SLOW_STATEMENTS[store](tx);
  await woken;
}

const call =
  holdfast?.withLock(name, work, options) ??
  lockClient!.withLock(name, () => notes.transaction(work));
process.send!(
  await call.then(
    () => 'committed',
    (error) => `failed: ${error.code}`,
  ),
);
