/** `once`, and the values and ids that all calls share. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { fails, nothing } from '../../database/scene.ts';
import { type Case, cases, fail, JOB, range, Stop } from '../scene.ts';

export const ONCE_CASES: Case[] = [
  ...cases([], {
    async 'once commits one of many calls, and all get the stored result'({
      own,
      open,
      writing,
      expectRows,
    }) {
      const replicas = [own, await open()];
      const calls = range(10).map((text, at) =>
        replicas[at % 2]!.db.once('a', writing(text, replicas[at % 2])),
      );
      const results = new Set(await Promise.all(calls));
      assert.equal(results.size, 1);
      await expectRows(...(results as Set<string>));
    },
    async 'only a commit whose work ignores its tx gets a warning, once for each callback'({
      own,
      db,
      writing,
    }) {
      const warnings = () => own.logs.filter((text) => text.includes('has not used its tx'));
      const others = db.job('other');
      const jobs = db.job(JOB, async (job) => {
        await job.commit(1);
        await job.commit(2, writing('a'));
        await job.commit(3, (tx) => others.start('b', undefined, { tx }));
        const before = warnings();
        for (const checkpoint of [4, 5]) await job.commit(checkpoint, () => checkpoint);
        await job.finish(() => before);
      });
      assert.deepEqual(await jobs.run('a'), []);
      assert.equal(warnings().length, 2);
      for (const id of ['c', 'd']) await db.effect(id, { call: nothing, store: () => 1 });
      await db.effect('e', { call: nothing, store: () => 2 });
      assert.equal(warnings().length, 4);
    },
    async 'once stores nothing after a failure or a result that is not JSON'({ db }) {
      await assert.rejects(db.once('a', fail), /bad line/);
      for (const value of [1n, Number.NaN, new Map(), 'x'.repeat(70_000)])
        await fails(
          db.once('a', () => value),
          'invalid-argument',
        );
      assert.equal(await db.once('a', () => new Date(0)), '1970-01-01T00:00:00.000Z');
    },
    async 'ids are compared as bytes, and values return unchanged'({ db }) {
      const ids = ['a', 'A', 'a ', 'ä', '😀', '😁', "'$hf$?\\", '$where', '€'.repeat(512)];
      for (const id of ids) await db.once(id, () => `${id}\0`);
      for (const id of ids) assert.equal(await db.once(id, fail), `${id}\0`);
      const jobs = db.job(JOB, (job, input: string) => job.id + input);
      for (const id of ids) assert.equal(await jobs.run(id, id), id + id);
    },
    async 'a bad input is refused before anything is stored or called'({ db }) {
      const jobs = db.job<unknown>(JOB);
      for (const input of [
        1n,
        { at: new Date() },
        { fail },
        [Number.NaN],
        new Set(),
        'x'.repeat(70_000),
      ]) {
        await fails(db.once('a', fail, { input }), 'invalid-argument');
        await fails(db.effect('a', { input, call: fail }), 'invalid-argument');
        await fails(
          jobs.startMany([
            ['good', 1],
            ['a', input],
          ]),
          'invalid-argument',
        );
      }
      assert.deepEqual([(await db.jobs.list()).items, await db.effects.get('a')], [[], undefined]);
    },
    async 'another input under a known id is refused, but not another order of keys'({ db }) {
      const jobs = db.job<unknown>(JOB, () => 1);
      const calls = [
        (input: object) => db.once('a', () => 1, { input }),
        (input: object) => db.effect('a', { input, call: () => 1 }),
        (input: object) => jobs.run('a', input),
      ];
      for (const call of calls) {
        assert.deepEqual([await call({ a: 1, b: 2 }), await call({ b: 2, a: 1 })], [1, 1]);
        await fails(call({ a: 1, b: 3 }), 'input-differs');
      }
      await fails(
        jobs.startMany([
          ['new', 1],
          ['a', 1],
        ]),
        'input-differs',
      );
      assert.equal(await jobs.get('new'), undefined);
      assert.deepEqual(
        [(await jobs.get('a'))!.input, (await db.effects.get('a'))!.input],
        [undefined, undefined],
      );
    },
    async 'an expired id runs again, although no sweep has removed it'({ open }) {
      const replica = await open({ rememberFor: '1ms' });
      replica.refuse(/"kind":"delete".*"limit"/);
      const { db } = replica;
      let runs = 0;
      const work = () => ++runs;
      const jobs = db.job(JOB, work);
      for (const call of [
        () => db.once('a', work),
        () => db.effect('a', { call: work }),
        () => jobs.run('a'),
      ]) {
        const first = await call();
        await sleep(10);
        assert.equal(await call(), first + 1);
      }
    },
    async 'once takes a lock, or a grant that another process has sent with the name of its lock'({
      open,
      locks,
      namespace,
      writing,
      expectRows,
    }) {
      const [holder, receiver] = [await open({ locks }), await open()];
      const grant = await holder.db.client.lock('seat').acquire();
      const shown = { grant: String(grant), lock: `${namespace}seat` };
      await receiver.db.once('a', writing('sent', receiver), shown);
      await grant.release();
      await holder.db.once('b', writing('locked', holder), { lock: 'seat' });
      await fails(receiver.db.once('c', fail, shown), 'stale');
      await fails(receiver.db.effect('c', { ...shown, call: fail, store: fail }), 'stale');
      await expectRows('sent', 'locked');
    },
  }),
  ...cases(['work that awaits'], {
    async 'a once that hangs ends with its signal, and frees its id'({ db }) {
      const [stop, abort] = [new Stop(), new AbortController()];
      const call = fails(db.once('a', stop.wait, { signal: abort.signal }), 'cancelled');
      await stop.reached;
      await fails(db.once('a', fail, { wait: 0 }), 'deadline-exceeded');
      abort.abort();
      await call;
      assert.equal(await db.once('a', () => 2), 2);
    },
    async 'a once that awaits its own id fails'({ db }) {
      await fails(
        db.once('a', async () => await db.once('a', fail)),
        'deadlock',
      );
    },
    async 'a frozen once loses its id after the idle limit'({ db, open, writing, expectRows }) {
      const [frozen, stop] = [await open(), new Stop()];
      const late = frozen.db.once('a', async (tx) => {
        await writing('frozen', frozen)(tx);
        await stop.wait();
      });
      await stop.reached;
      frozen.freeze();
      await db.once('a', writing('next'));
      frozen.thaw();
      stop.release();
      assert.equal(await late, 'next');
      await expectRows('next');
    },
    async 'thirty stores and thirty jobs that share a counter all commit'({
      db,
      own,
      server,
      namespace,
    }) {
      await server.addCounters([namespace]);
      const store = async (tx: unknown) => void (await own.client.raise(tx, namespace));
      const jobs = db.job(JOB, (job) => job.finish(store), { retries: 0 });
      await Promise.all(
        range(30).flatMap((id) => [db.effect(id, { call: nothing, store }), jobs.run(id)]),
      );
    },
  }),
];
