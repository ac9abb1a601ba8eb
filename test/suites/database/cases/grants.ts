/** `enter` and `fence`. A grant in text form never notices its loss, like that of a paused process. */
import assert from 'node:assert/strict';
import { type Case, cases, fails, nothing, SOON, stayInside } from '../scene.ts';

export const GRANT_CASES: Case[] = [
  ...cases([], {
    async 'a single-use token commits once'({ db, hf, a, selling, expectSales }) {
      await using grant = await hf.lock(a).acquire();
      await db.enter(grant, selling('first'), { rule: 'single-use' });
      await fails(db.enter(grant, selling('second'), { rule: 'single-use' }), 'stale');
      await expectSales('first');
    },
  }),
  ...cases(['fencing your own transaction'], {
    async 'a transaction of the application is fenced'({ db, hf, client, a, sell, expectSales }) {
      const sellWith = (grant: string, customer: string) =>
        client.transact(async (tx) => {
          await db.fence(grant, { tx, lock: a });
          await sell(tx, customer);
        });
      const stale = await hf.lock(a).run(String);
      await hf.lock(a).run((grant) => sellWith(String(grant), 'new'));
      await fails(sellWith(stale, 'old'), 'stale');
      await expectSales('new');
    },
  }),
  ...cases(['readers'], {
    async 'a reader cannot write, and keeps older writers out'({
      open,
      hf,
      a,
      selling,
      expectSales,
    }) {
      const db = await open({ hf, kind: 'read-write-lock' });
      const writer = await hf.readWriteLock(a).acquire('write');
      const older = String(writer);
      await writer.release();
      await using reader = await hf.readWriteLock(a).acquire('read');
      await db.enter(reader, nothing);
      await assert.rejects(db.enter(reader, selling('reader')));
      await fails(db.enter(older, selling('older'), { lock: a }), 'stale');
      await expectSales();
    },
  }),
  ...cases(['ending an older holder'], {
    async 'a successor ends the transaction of an older holder'({
      db,
      open,
      hf,
      a,
      sell,
      selling,
      expectSales,
    }) {
      // Only the successor, and no idle limit, can end this transaction in time.
      const patient = await open({ hf, idleTimeout: '5m' });
      const grant = await hf.lock(a).acquire();
      const goOn = await stayInside((stay) =>
        patient.enter(String(grant), (tx) => Promise.resolve(sell(tx, 'old')).then(stay), {
          lock: a,
        }),
      );
      await grant.release();
      await db.withLock(a, selling('new'), SOON);
      await assert.rejects(goOn());
      await expectSales('new');
    },
  }),
  ...cases(['work that awaits'], {
    async 'neither an older grant nor its own ends the transaction of the holder'({
      db,
      hf,
      other,
      a,
      sell,
      expectSales,
    }) {
      const older = await hf.lock(a).run(String);
      await using grant = await hf.lock(a).acquire();
      const goOn = await stayInside((stay) =>
        db.enter(grant, (tx) => stay().then(() => sell(tx, 'holder'))),
      );
      const intrude = (text: string) =>
        other.db.enter(text, other.selling('intruder'), { lock: a, wait: 0 });
      await Promise.all(
        [older, String(grant)].map((text) =>
          assert.rejects(intrude(text), { outcome: 'rejected' }),
        ),
      );
      await goOn();
      await expectSales('holder');
    },
  }),
];
