/** Runs all cases of one client of SQLite or MongoDB, and a late write with and without the guard. Prints JSON. */
import assert from 'node:assert/strict';
import { type Cases, type Fixture, storeSuite, withScene } from '../../support/stores/cases.ts';
import {
  createMongoFixture,
  createMongooseFixture,
  MONGO_CASES,
  MONGOOSE_CASES,
} from '../../support/stores/mongodb-cases.ts';
import { createSqliteFixture, SQLITE_CASES } from '../../support/stores/sqlite-cases.ts';

const [client, url = ''] = process.argv.slice(2);
if (client === 'better-sqlite3' || client === 'node:sqlite')
  await prove(() => createSqliteFixture(client), SQLITE_CASES);
else if (client === 'mongodb') await prove(() => createMongoFixture(url), MONGO_CASES);
else await prove(() => createMongooseFixture(url), MONGOOSE_CASES);

async function prove<F extends Fixture<unknown>>(
  create: () => Promise<F>,
  own: Cases<F>,
): Promise<void> {
  const cases = storeSuite(create, own);
  const failures: string[] = [];
  for (const { name, run } of cases)
    await run().catch((error) => failures.push(`${name}: ${error}`));
  const lost = await countLost(await create(), true);
  const lostInControl = await countLost(await create(), false);
  console.log(JSON.stringify({ cases: cases.length, failures, lost, lostInControl }));
}

/** The old holder shows its grant as text, so that only the database can refuse it. */
function countLost(fixture: Fixture<unknown>, isGuarded: boolean): Promise<number> {
  return withScene(fixture, async ({ db, hf, transaction, write, readAll }) => {
    const old = await hf.lock('a').run(String);
    await db.withLock('a', (tx) => write(tx, 'a', 'new'));
    const writeLate = (tx: unknown) => write(tx, 'a', 'old');
    if (isGuarded) await assert.rejects(db.enter(old, writeLate, { lock: 'a' }), { code: 'stale' });
    else await transaction(writeLate);
    return (await readAll()).a === 'new' ? 0 : 1;
  });
}
