/** Runs the primitives conformance suite on MariaDB, MySQL, and MongoDB. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import {
  type LockDatabase,
  listProducts,
  startLockDatabase,
} from '#support/servers/lock-databases.ts';
import { primitiveCases } from '../../../../../test/suites/primitives/cases.ts';
import { advanceRealTime } from '../../../../../test/suites/primitives/real-time.ts';
import { runPrimitiveCase } from '../../../../../test/suites/primitives/run.ts';
import type { Fixture } from '../../../../../test/suites/primitives/world.ts';
import { systemClock } from '../../base/node/system.ts';
import type { Backend } from '../contract.ts';
import { openBackend } from '../open.ts';

/** This TTL is long enough that no session expires on a busy machine. */
const TTL_MS = 3_000;
/** These groups start a new epoch, so each of their cases gets its own database. */
const ALONE = /restored|epoch/;
/** Matches the cases whose primitives store permanent records, which MongoDB rejects. */
const PERMANENT =
  /^(counter|stock|compare-and-set): |: .*(unique claim|transaction|a view contains)/;

for (const { product, isSkipped } of listProducts()) {
  // The cases wait for sessions in real time, so they run concurrently.
  describe.skipIf(isSkipped).concurrent(`primitives on ${product}`, () => {
    let database: LockDatabase;
    let shared: Backend;
    let fixtures = 0;
    beforeAll(async () => {
      database = await startLockDatabase(product);
      shared = await openBackend(await database.createDatabase());
    }, 300_000);
    afterAll(async () => {
      await shared?.close();
      await database?.stop();
    });

    async function openFixture(isAlone: boolean): Promise<Fixture> {
      const own = isAlone ? await openBackend(await database.createDatabase()) : undefined;
      return {
        backend: own ?? shared,
        clock: systemClock,
        namespace: `case-${++fixtures}/`,
        ttlMs: TTL_MS,
        advance: advanceRealTime,
        dispose: async () => own?.close(),
      };
    }

    for (const one of primitiveCases()) {
      const title = `${one.group}: ${one.name}`;
      const run = () => runPrimitiveCase(one, () => openFixture(ALONE.test(one.group)));
      if (product === 'MongoDB' && PERMANENT.test(title))
        it(`rejects the primitive in "${title}"`, () =>
          expect(run()).rejects.toThrow('no room for permanent data'));
      else it(title, run);
    }
  });
}
