/** Tests the helpers for testing jobs the way an application would use them, with SQLite. */
import { join } from 'node:path';
import { beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { loadSqlite } from '#support/stores/sqlite.ts';
import { createHoldfast } from '../database/sqlite/index.ts';
import type { HoldfastOptions, Job } from '../index.ts';
import { runAttempt, runJobs } from './index.ts';

const NOTHING = { completed: 0, failed: 0, inDoubt: 0, rescheduled: 0 };

function fail(): never {
  throw new Error('declined');
}

describe('testing jobs', () => {
  let connect: Awaited<ReturnType<typeof loadSqlite>>;
  beforeAll(async () => {
    connect = await loadSqlite('better-sqlite3');
  });

  async function open(options: HoldfastOptions = { locks: 'memory:' }, path = ':memory:') {
    const holdfast = await createHoldfast(() => connect(path), { log() {}, ...options });
    onTestFinished(() => holdfast.close());
    return holdfast;
  }

  describe('runAttempt', () => {
    test('resolves with the result, and passes on the ID and the checkpoint', async () => {
      const handler = async (pages: number, job: Job<unknown, number>) => {
        await job.saveCheckpoint(job.checkpoint + pages);
        return await job.complete(() => `${job.id} ${job.checkpoint}`);
      };
      const options = { payload: 2, id: 'a', checkpoint: 5 };
      expect(await runAttempt(await open(), handler, options)).toBe('a 7');
    });

    test("rejects with the handler's own error, and doesn't retry", async () => {
      const holdfast = await open();
      const error = new Error('declined');
      const handler = vi.fn(() => Promise.reject(error));
      await expect(runAttempt(holdfast, handler, { payload: null })).rejects.toBe(error);
      expect(await runJobs(holdfast)).toEqual(NOTHING);
      expect(handler).toHaveBeenCalledOnce();
    });

    test.for<[string, (payload: null, job: Job<unknown>) => unknown, string]>([
      ['snoozes', (_, job) => job.snooze('1h'), 'attempt-ended'],
      ['swallows a snooze', (_, job) => expect(() => job.snooze('1h')).toThrow(), 'attempt-ended'],
      ['leaves an effect in doubt', (_, job) => job.effect('charge', fail), 'in-doubt'],
      ['returns something other than JSON', () => new Map(), 'invalid-argument'],
    ])('rejects if the handler %s', async ([, handler, code]) => {
      await expect(runAttempt(await open(), handler, { payload: null })).rejects.toMatchObject({
        code,
      });
    });

    test("runs an effect's recover without waiting for the call's timeout", async () => {
      const options = { recover: () => ({ response: 'found' }), timeout: '1h' };
      const handler = (_: null, job: Job<unknown>) => job.effect<string>('charge', fail, options);
      expect(await runAttempt(await open(), handler, { payload: null })).toBe('found');
    });

    test('requires a checkpoint of the type that the handler expects', async () => {
      const holdfast = await open();
      const handler = (_: null, job: Job<unknown, string | null>) => job.checkpoint;
      expect(await runAttempt(holdfast, handler, { payload: null, checkpoint: null })).toBe(null);
      // @ts-expect-error Without a checkpoint, a handler's loop could silently do nothing.
      await runAttempt(holdfast, handler, { payload: null });
    });

    test('rejects if the handler runs into its timeout', async () => {
      const attempt = runAttempt(await open(), () => new Promise(() => {}), {
        payload: null,
        timeout: '10ms',
      });
      await expect(attempt).rejects.toMatchObject({ code: 'deadline-exceeded' });
    });
  });

  describe('runJobs', () => {
    test.for([true, false])(
      'runs delayed jobs and retries in the order they become due (worker: %s)',
      async (worker) => {
        const holdfast = await open();
        const ran: string[] = [];
        const jobs = holdfast.defineJob(
          'email',
          (name: string, { attempt }) =>
            ran.push(`${name} ${attempt}`) && name === 'flaky' && attempt < 3 && fail(),
          { worker, backoff: '1h' },
        );
        await jobs.enqueueMany([
          { payload: 'late', delay: '30d' },
          { payload: 'flaky', delay: '1h' },
          { payload: 'between', delay: '3h' },
        ]);
        expect(await runJobs(holdfast)).toEqual({ ...NOTHING, completed: 3, rescheduled: 2 });
        expect(ran).toEqual(['flaky 1', 'flaky 2', 'between 1', 'flaky 3', 'late 1']);
      },
    );

    test('keeps retrying an effect through a provider outage until idempotentFor runs out', async () => {
      const holdfast = await open();
      const charge = holdfast.defineJob('charge', (_, job) =>
        job.effect('charge', fail, { idempotentFor: '23h' }),
      );
      const { id } = await charge.enqueue();
      await runJobs(holdfast, { advanceBy: '22h' });
      expect(await charge.get(id)).toMatchObject({ state: 'waiting', isStalled: true });
      expect(await runJobs(holdfast, { advanceBy: '1h' })).toMatchObject({ inDoubt: 1 });
    });

    test('stops at advanceBy, and without it throws an error that names a job that repeats forever', async () => {
      const holdfast = await open();
      await holdfast
        .defineJob('poll', (_, job) => job.snooze('1h'))
        .enqueue(undefined, { delay: '1h' });
      expect(await runJobs(holdfast, { advanceBy: '150m' })).toMatchObject({ rescheduled: 2 });
      await expect(runJobs(holdfast)).rejects.toThrow(/"poll" job .*advanceBy/);
    });

    test('runs a schedule each time it comes due', async () => {
      const holdfast = await open();
      const callback = vi.fn();
      holdfast.schedule('nightly', '0 2 * * *', callback);
      await runJobs(holdfast, { advanceBy: '7d' });
      expect(callback).toHaveBeenCalledTimes(7);
    });

    test("doesn't touch another instance's jobs, or prune its rows early", async () => {
      const path = join(temporaryDirectory(), 'shared.db');
      const [first, second] = [await open(undefined, path), await open(undefined, path)];
      const other = second.defineJob('email', () => {});
      await other.enqueueAndWait(undefined, { id: 'done' });
      await other.enqueue(undefined, { id: 'later', delay: '1h' });
      await first
        .defineJob('email', () => {}, { worker: false })
        .enqueue(undefined, { delay: '90d' });
      first.jobCalendar.skipTo(first.jobCalendar.now() + 60 * 86_400_000);
      expect(await runJobs(first)).toEqual({ ...NOTHING, completed: 1 });
      expect([await other.get('done'), await other.get('later')]).toMatchObject([
        { state: 'completed' },
        { state: 'delayed' },
      ]);
    });

    test("refuses to skip time in the application's own namespace", async () => {
      await expect(runJobs(await open({}))).rejects.toMatchObject({ code: 'unsupported' });
    });
  });
});
