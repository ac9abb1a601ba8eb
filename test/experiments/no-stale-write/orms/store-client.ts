/**
 * Runs every case for one SQLite or MongoDB client, plus a stale write with and without the guard.
 * Prints the results as JSON.
 */
import assert from 'node:assert/strict';
import { type Fixture, storeSuite, withScene } from '#support/stores/cases.ts';
import {
  createMongoFixture,
  createMongooseFixture,
  MONGO_CASES,
  MONGOOSE_CASES,
} from '#support/stores/mongodb-cases.ts';
import { createSqliteFixture, sqliteSuite } from '#support/stores/sqlite-cases.ts';
import type { SuiteCase } from '../../../../packages/holdfast/src/testing/suite-case.ts';

const [client, url = ''] = process.argv.slice(2);
if (client === 'better-sqlite3' || client === 'node:sqlite')
  await prove(() => createSqliteFixture(client), sqliteSuite(client));
else if (client === 'mongodb') {
  const create = () => createMongoFixture(url);
  await prove(create, storeSuite(create, MONGO_CASES));
} else {
  const create = () => createMongooseFixture(url);
  await prove(create, storeSuite(create, MONGOOSE_CASES));
}

async function prove(create: () => Promise<Fixture<unknown>>, cases: SuiteCase[]): Promise<void> {
  const failures: string[] = [];
  for (const { name, run } of cases)
    await run().catch((error) => failures.push(`${name}: ${error}`));
  const lost = await countLost(await create(), true);
  const lostInControl = await countLost(await create(), false);
  console.log(JSON.stringify({ cases: cases.length, failures, lost, lostInControl }));
}

/** The old holder passes a serialized grant, so only the database can reject it. */
function countLost(fixture: Fixture<unknown>, isGuarded: boolean): Promise<number> {
  return withScene(fixture, async ({ holdfast, locks, transaction, write, readAll }) => {
    const old = await locks.withLock('a', String);
    await holdfast.withLock('a', (tx) => write(tx, 'a', 'new'));
    const writeLate = (tx: unknown) => write(tx, 'a', 'old');
    if (isGuarded)
      await assert.rejects(holdfast.withFence(old, writeLate, { lock: 'a' }), {
        code: 'stale-token',
      });
    else await transaction(async (tx) => writeLate(tx));
    return (await readAll()).a === 'new' ? 0 : 1;
  });
}
