/**
 * Checks that payloads and results can be up to 4 MiB, and that only the calls that need them read
 * them.
 */
import assert from 'node:assert/strict';
import { select } from '../../../../packages/holdfast/src/jobs/store/statements.ts';
import { fails } from '../../database/scene.ts';
import { type Case, cases, JOB, range, Stop } from '../scene.ts';

const BYTES_MAX = 4 * 2 ** 20;
/** Characters that need escaping. `LARGEST` starts with them, and is exactly 4 MiB as JSON. */
const ODD = `<a href='$hf$'>ü😀\\?</a>`;
const LARGEST = ODD + 'x'.repeat(BYTES_MAX - Buffer.byteLength(JSON.stringify(ODD)));
const LARGE = 'x'.repeat(100_000);

export const LARGE_VALUE_CASES: Case[] = cases([], {
  async 'a 4 MiB payload and result reach a worker and a caller in different processes'({
    holdfast,
    open,
  }) {
    holdfast.defineJob(JOB, (payload: string, job) => job.complete(() => payload));
    const jobs = (await open()).holdfast.defineJob<string>(JOB);
    assert((await jobs.enqueueAndWait(LARGEST, { id: 'a' })) === LARGEST);
    const { payload, result } = (await jobs.get('a'))!;
    assert(payload === LARGEST && result === LARGEST);
  },

  async 'a large payload works in a transaction, and when its caller runs the job'({
    holdfast,
    own,
  }) {
    const jobs = holdfast.defineJob(JOB, (payload: string) => payload, { worker: false });
    await own.client.transact(async (tx) => void (await jobs.enqueue(LARGE, { id: 'a', tx })));
    for (const id of 'ab') assert((await jobs.enqueueAndWait(LARGE, { id })) === LARGE);
    await fails(jobs.enqueue(`${LARGE}y`, { id: 'a' }), 'idempotency-conflict');
  },

  async 'a value over the limit is rejected with an error that names the option'({
    holdfast,
    open,
    untilJob,
  }) {
    const expected = { code: 'invalid-argument', message: /payloadBytesMax/ };
    await assert.rejects(holdfast.defineJob<string>(JOB).enqueue(`${LARGEST}x`), expected);
    const small = (await open({ payloadBytesMax: 10 })).holdfast;
    const jobs = small.defineJob(JOB, (payload: string) => payload.repeat(2));
    await assert.rejects(jobs.enqueue('123456789'), expected);
    await jobs.enqueue('12345678', { id: 'a' });
    assert.match((await untilJob('a', 'failed')).error!, /payloadBytesMax/);
  },

  async "createHoldfast rejects a limit that the database can't store"({ own, server }) {
    const tooLarge = /^(mysql|mongodb)/.test(server.url) ? 64 * 2 ** 20 : 64 * 2 ** 20 + 1;
    for (const payloadBytesMax of [tooLarge, 0, 1.5])
      await fails(own.client.guard({ payloadBytesMax, clock: own }), 'invalid-argument');
  },

  async "a worker reads each large payload once, and doesn't read it for lists or checkpoints"({
    holdfast,
    open,
    untilJob,
  }) {
    const ids = range(12);
    await holdfast.defineJob<string>(JOB).enqueueMany(ids.map((id) => ({ id, payload: LARGE })));
    const worker = await open();
    const responseLengths: number[] = [];
    worker.intercept = async (_, send) => {
      const response = await send();
      responseLengths.push(JSON.stringify(response).length);
      return response;
    };
    worker.holdfast.defineJob(JOB, (_, job) => job.saveCheckpoint(1), {
      concurrency: 12,
      initialCheckpoint: 0,
    });
    for (const id of ids) await untilJob(id, 'completed');
    await worker.holdfast.jobs.list();
    await worker.holdfast.jobBrowser.history({ name: JOB, id: ids[0]! }, {});
    const payloadsPerResponse = responseLengths.map((length) => Math.floor(length / LARGE.length));
    assert.deepEqual(payloadsPerResponse.filter(Boolean), Array(12).fill(1));
  },

  async "a handler doesn't start if its large payload is erased before it's read"(scene) {
    const worker = await scene.open();
    const reading = new Stop();
    void worker.once(/"columns":\["large_payload"\]/, (send) => reading.wait().then(send));
    const payloads: string[] = [];
    const jobs = worker.holdfast.defineJob(JOB, (payload: string) => payloads.push(payload), {
      keepPayload: false,
    });
    await jobs.enqueue(LARGE, { id: 'a' });
    await reading.reached;
    await scene.changeRow('a', { state: 'cancelled', payload: null, large_payload: null });
    reading.release();
    await jobs.enqueueAndWait('next');
    await jobs.stop({ drain: '10s' });
    assert.deepEqual(payloads, ['next']);
  },

  async 'a large payload is deleted along with its job'({ holdfast, own, prune }) {
    const jobs = holdfast.defineJob(JOB, (payload: string) => payload.length);
    await jobs.enqueueAndWait(LARGE, { id: 'a' });
    await prune('jobs', 'a');
    // On SQLite, a payload that was left behind would show up in the next job with the same ID.
    await jobs.enqueue('small', { id: 'a' });
    const where = { key: own.tables.keyOfJob(JOB, 'a') };
    const [rows] = await own.tables.run(
      [select('jobs', { columns: ['large_payload'], where })],
      {},
    );
    assert.deepEqual(rows, [{ large_payload: null }]);
  },

  async 'a waiting caller gets its large result even if the ID is reused first'(scene) {
    const waiter = await scene.open();
    const polling = new Stop();
    void waiter.once(/"columns":\["state","result"/, (send) => polling.wait().then(send));
    const jobs = scene.holdfast.defineJob(JOB, (payload: string) => payload + LARGE);
    const result = waiter.holdfast.defineJob<string>(JOB).enqueueAndWait('old', { id: 'a' });
    await scene.untilJob('a', 'completed');
    await scene.changeRow('a', { expires_at: scene.own.tables.now() - 1_000 });
    await jobs.enqueueAndWait('new', { id: 'a' });
    polling.release();
    assert((await result) === `old${LARGE}`);
  },
});
