/** `withIdempotencyKey`, and the values and ids that all calls share. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { fails, nothing } from '../../database/scene.ts';
import { type Case, cases, fail, JOB, range, Stop } from '../scene.ts';

export const IDEMPOTENCY_CASES: Case[] = [
  ...cases([], {
    async 'withIdempotencyKey commits one of many calls, and all get the stored result'({
      own,
      open,
      writing,
      expectRows,
    }) {
      const replicas = [own, await open()];
      const calls = range(10).map((text, at) =>
        replicas[at % 2]!.db.withIdempotencyKey('a', writing(text, replicas[at % 2])),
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
      const others = db.defineJob('other');
      const jobs = db.defineJob(
        JOB,
        async (_, job) => {
          await job.saveCheckpoint(1);
          await job.saveCheckpoint(2, writing('a'));
          await job.saveCheckpoint(3, (tx) => others.enqueue(undefined, { id: 'b', tx }));
          const before = warnings();
          for (const checkpoint of [4, 5]) await job.saveCheckpoint(checkpoint, () => checkpoint);
          await job.complete(() => before);
        },
        { initialCheckpoint: 0 },
      );
      assert.deepEqual(await jobs.enqueueAndWait(undefined, { id: 'a' }), []);
      assert.equal(warnings().length, 2);
      for (const id of ['c', 'd']) await db.effect(id, nothing, { payload: null, store: () => 1 });
      await db.effect('e', nothing, { payload: null, store: () => 2 });
      assert.equal(warnings().length, 4);
    },
    async 'withIdempotencyKey stores nothing after a failure or a result that is not JSON'({ db }) {
      await assert.rejects(db.withIdempotencyKey('a', fail), /bad line/);
      for (const value of [1n, Number.NaN, new Map(), 'x'.repeat(70_000)])
        await fails(
          db.withIdempotencyKey('a', () => value),
          'invalid-argument',
        );
      assert.equal(await db.withIdempotencyKey('a', () => new Date(0)), '1970-01-01T00:00:00.000Z');
    },
    async 'ids are compared as bytes, and values return unchanged'({ db }) {
      const ids = ['a', 'A', 'a ', 'ä', '😀', '😁', "'$hf$?\\", '$where', '€'.repeat(512)];
      for (const id of ids) await db.withIdempotencyKey(id, () => `${id}\0`);
      for (const id of ids) assert.equal(await db.withIdempotencyKey(id, fail), `${id}\0`);
      const jobs = db.defineJob(JOB, (payload: string, job) => job.id + payload);
      for (const id of ids) assert.equal(await jobs.enqueueAndWait(id, { id }), id + id);
    },
    async 'a bad payload is refused before anything is stored or called'({ db }) {
      const jobs = db.defineJob<unknown>(JOB);
      for (const payload of [
        1n,
        { at: new Date() },
        { fail },
        [Number.NaN],
        new Set(),
        'x'.repeat(70_000),
      ]) {
        await fails(db.withIdempotencyKey('a', fail, { payload }), 'invalid-argument');
        await fails(db.effect('a', fail, { payload }), 'invalid-argument');
        await fails(
          jobs.enqueueMany([
            { id: 'good', payload: 1 },
            { id: 'a', payload },
          ]),
          'invalid-argument',
        );
      }
      assert.deepEqual([(await db.jobs.list()).items, await db.effects.get('a')], [[], undefined]);
    },
    async 'a different payload under a known id is refused, but not another order of keys'({ db }) {
      const jobs = db.defineJob<unknown>(JOB, () => 1);
      const calls = [
        (payload: object) => db.withIdempotencyKey('a', () => 1, { payload }),
        (payload: object) => db.effect('a', () => 1, { payload }),
        (payload: object) => jobs.enqueueAndWait(payload, { id: 'a' }),
      ];
      for (const call of calls) {
        assert.deepEqual([await call({ a: 1, b: 2 }), await call({ b: 2, a: 1 })], [1, 1]);
        await fails(call({ a: 1, b: 3 }), 'idempotency-conflict');
      }
      await fails(
        jobs.enqueueMany([
          { id: 'new', payload: 1 },
          { id: 'a', payload: 1 },
        ]),
        'idempotency-conflict',
      );
      assert.equal(await jobs.get('new'), undefined);
      assert.deepEqual(
        [(await jobs.get('a'))!.payload, (await db.effects.get('a'))!.payload],
        [undefined, undefined],
      );
    },
    async 'an expired id runs again, although no sweep has removed it'({ open }) {
      const replica = await open({ rememberFor: '1ms' });
      replica.refuse(/"kind":"delete".*"limit"/);
      const { db } = replica;
      let runs = 0;
      const work = () => ++runs;
      const jobs = db.defineJob(JOB, work);
      for (const call of [
        () => db.withIdempotencyKey('a', work),
        () => db.effect('a', work),
        () => jobs.enqueueAndWait(undefined, { id: 'a' }),
      ]) {
        const first = await call();
        await sleep(10);
        assert.equal(await call(), first + 1);
      }
    },
    async 'withIdempotencyKey takes a lock, or a grant that another process has sent with the name of its lock'({
      open,
      locks,
      namespace,
      writing,
      expectRows,
    }) {
      const [holder, receiver] = [await open({ locks }), await open()];
      const grant = await holder.db.client.acquire('seat');
      const shown = { fence: String(grant), lock: `${namespace}seat` };
      await receiver.db.withIdempotencyKey('a', writing('sent', receiver), shown);
      await grant.release();
      await holder.db.withIdempotencyKey('b', writing('locked', holder), { lock: 'seat' });
      await fails(receiver.db.withIdempotencyKey('c', fail, shown), 'stale-token');
      await fails(receiver.db.effect('c', fail, { payload: null, ...shown, store: fail }), 'stale-token');
      await expectRows('sent', 'locked');
    },
  }),
  ...cases(['work that awaits'], {
    async 'a callback that hangs ends with its signal, and frees its idempotency key'({ db }) {
      const [stop, abort] = [new Stop(), new AbortController()];
      const call = fails(
        db.withIdempotencyKey('a', stop.wait, { signal: abort.signal }),
        'cancelled',
      );
      await stop.reached;
      await fails(db.withIdempotencyKey('a', fail, { wait: 0 }), 'deadline-exceeded');
      abort.abort();
      await call;
      assert.equal(await db.withIdempotencyKey('a', () => 2), 2);
    },
    async 'a once that awaits its own id fails'({ db }) {
      await fails(
        db.withIdempotencyKey('a', async () => await db.withIdempotencyKey('a', fail)),
        'deadlock',
      );
    },
    async 'a frozen once loses its id after the idle limit'({ db, open, writing, expectRows }) {
      const [frozen, stop] = [await open(), new Stop()];
      const late = frozen.db.withIdempotencyKey('a', async (tx) => {
        await writing('frozen', frozen)(tx);
        await stop.wait();
      });
      await stop.reached;
      frozen.freeze();
      await db.withIdempotencyKey('a', writing('next'));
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
      const jobs = db.defineJob(JOB, (_, job) => job.complete(store), { retries: 0 });
      await Promise.all(
        range(30).flatMap((id) => [
          db.effect(id, nothing, { payload: null, store }),
          jobs.enqueueAndWait(undefined, { id }),
        ]),
      );
    },
  }),
];
