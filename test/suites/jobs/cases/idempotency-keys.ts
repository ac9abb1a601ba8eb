/** Tests `withIdempotencyKey`, and the rules for values and IDs that apply to every call. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { fails, nothing } from '../../database/scene.ts';
import { type Case, cases, fail, JOB, range, Stop } from '../scene.ts';

export const IDEMPOTENCY_CASES: Case[] = [
  ...cases([], {
    async 'concurrent withIdempotencyKey calls commit once and all return the same result'({
      own,
      open,
      writing,
      expectRows,
    }) {
      const replicas = [own, await open()];
      const calls = range(10).map((text, at) =>
        replicas[at % 2]!.holdfast.withIdempotencyKey('a', writing(text, replicas[at % 2])),
      );
      const results = new Set(await Promise.all(calls));
      assert.equal(results.size, 1);
      await expectRows(...(results as Set<string>));
    },
    async "a callback that doesn't use its tx is warned about once"({ own, holdfast, writing }) {
      const warnings = () => own.logs.filter((text) => text.includes("didn't use its tx"));
      const others = holdfast.defineJob('other');
      const jobs = holdfast.defineJob(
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
      assert.ok(warnings()[0]!.includes(`"a" in "${JOB}"`), warnings()[0]);
      for (const id of ['c', 'd'])
        await holdfast.effect(id, nothing, { payload: null, store: () => 1 });
      await holdfast.effect('e', nothing, { payload: null, store: () => 2 });
      assert.equal(warnings().length, 4);
    },
    async 'withIdempotencyKey stores nothing after a failure or a result that is not JSON'({
      holdfast,
    }) {
      await assert.rejects(holdfast.withIdempotencyKey('a', fail), /bad line/);
      for (const value of [1n, Number.NaN, new Map(), 'x'.repeat(70_000)])
        await fails(
          holdfast.withIdempotencyKey('a', () => value),
          'invalid-argument',
        );
      assert.equal(
        await holdfast.withIdempotencyKey('a', () => new Date(0)),
        '1970-01-01T00:00:00.000Z',
      );
    },
    async 'IDs are compared byte for byte, and stored values come back unchanged'({ holdfast }) {
      const ids = ['a', 'A', 'a ', 'ä', '😀', '😁', "'$hf$?\\", '$where', '€'.repeat(512)];
      for (const id of ids) await holdfast.withIdempotencyKey(id, () => `${id}\0`);
      for (const id of ids) assert.equal(await holdfast.withIdempotencyKey(id, fail), `${id}\0`);
      const jobs = holdfast.defineJob(JOB, (payload: string, job) => job.id + payload);
      for (const id of ids) assert.equal(await jobs.enqueueAndWait(id, { id }), id + id);
    },
    async 'an invalid payload is rejected before anything is stored or called'({ holdfast }) {
      const jobs = holdfast.defineJob<unknown>(JOB);
      for (const payload of [
        1n,
        { at: new Date() },
        { fail },
        [Number.NaN],
        new Set(),
        'x'.repeat(5_000_000),
      ]) {
        await fails(holdfast.withIdempotencyKey('a', fail, { payload }), 'invalid-argument');
        await fails(holdfast.effect('a', fail, { payload }), 'invalid-argument');
        await fails(
          jobs.enqueueMany([
            { id: 'good', payload: 1 },
            { id: 'a', payload },
          ]),
          'invalid-argument',
        );
      }
      assert.deepEqual(
        [(await holdfast.jobs.list()).items, await holdfast.effects.get('a')],
        [[], undefined],
      );
    },
    async 'a duplicate ID is rejected if its payload differs, ignoring key order'({ holdfast }) {
      const jobs = holdfast.defineJob<unknown>(JOB, () => 1);
      const calls = [
        (payload: object) => holdfast.withIdempotencyKey('a', () => 1, { payload }),
        (payload: object) => holdfast.effect('a', () => 1, { payload }),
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
        [(await jobs.get('a'))!.payload, (await holdfast.effects.get('a'))!.payload],
        [{ a: 1, b: 2 }, undefined],
      );
    },
    async "an expired ID can be used again even if its row hasn't been pruned yet"({ open }) {
      const replica = await open({ retention: '1ms' });
      replica.failRequests(/"kind":"delete".*"limit"/);
      const { holdfast } = replica;
      let runs = 0;
      const callback = () => ++runs;
      const jobs = holdfast.defineJob(JOB, callback);
      for (const call of [
        () => holdfast.withIdempotencyKey('a', callback),
        () => holdfast.effect('a', callback),
        () => jobs.enqueueAndWait(undefined, { id: 'a' }),
      ]) {
        const first = await call();
        await sleep(10);
        assert.equal(await call(), first + 1);
      }
    },
    async 'withIdempotencyKey can be fenced by a lock, or by a token that another process sent'({
      open,
      locks,
      namespace,
      writing,
      expectRows,
    }) {
      const [holder, receiver] = [await open({ locks }), await open()];
      const grant = await holder.holdfast.locks.acquire('seat');
      const shown = { fence: String(grant), lock: `${namespace}seat` };
      await receiver.holdfast.withIdempotencyKey('a', writing('sent', receiver), shown);
      await grant.release();
      await holder.holdfast.withIdempotencyKey('b', writing('locked', holder), { lock: 'seat' });
      await fails(receiver.holdfast.withIdempotencyKey('c', fail, shown), 'stale-token');
      await fails(
        receiver.holdfast.effect('c', fail, { payload: null, ...shown, store: fail }),
        'stale-token',
      );
      await expectRows('sent', 'locked');
    },
  }),
  ...cases(['async callbacks'], {
    async 'aborting a hung withIdempotencyKey call frees its idempotency key'({ holdfast }) {
      const [stop, abort] = [new Stop(), new AbortController()];
      const call = fails(
        holdfast.withIdempotencyKey('a', stop.wait, { signal: abort.signal }),
        'cancelled',
      );
      await stop.reached;
      await fails(holdfast.withIdempotencyKey('a', fail, { waitTimeout: 0 }), 'deadline-exceeded');
      abort.abort();
      await call;
      assert.equal(await holdfast.withIdempotencyKey('a', () => 2), 2);
    },
    async 'withIdempotencyKey fails if its callback awaits the same key'({ holdfast }) {
      await fails(
        holdfast.withIdempotencyKey('a', async () => await holdfast.withIdempotencyKey('a', fail)),
        'deadlock',
      );
    },
    async 'a frozen withIdempotencyKey call loses its key after the idle timeout'({
      holdfast,
      open,
      writing,
      expectRows,
    }) {
      const [frozen, stop] = [await open(), new Stop()];
      const late = frozen.holdfast.withIdempotencyKey('a', async (tx) => {
        await writing('frozen', frozen)(tx);
        await stop.wait();
      });
      await stop.reached;
      frozen.freeze();
      await holdfast.withIdempotencyKey('a', writing('next'));
      frozen.thaw();
      stop.release();
      assert.equal(await late, 'next');
      await expectRows('next');
    },
    async '30 effects and 30 jobs all commit even though they update the same counter'({
      holdfast,
      own,
      server,
      namespace,
    }) {
      await server.addCounters([namespace]);
      const store = async (tx: unknown) => void (await own.client.raise(tx, namespace));
      const jobs = holdfast.defineJob(JOB, (_, job) => job.complete(store), { retries: 0 });
      await Promise.all(
        range(30).flatMap((id) => [
          holdfast.effect(id, nothing, { payload: null, store }),
          jobs.enqueueAndWait(undefined, { id }),
        ]),
      );
    },
  }),
];
