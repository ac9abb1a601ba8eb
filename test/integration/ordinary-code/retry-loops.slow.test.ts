/**
 * Tests jobs whose writes keep failing, with default settings. They must fail or be reported, and
 * never retry silently.
 */
import { describe, type TestContext, test } from 'vitest';
import { hasPostgres } from '#support/postgres-backend.ts';
import { diagnose } from '../../../packages/holdfast/src/operator/diagnosis/diagnose.ts';
import { findStores } from '../../../packages/holdfast/src/operator/stores.ts';
import { usePostgres } from './app.ts';

const startApp = usePostgres();
const PATIENTLY = { waitTimeout: '100s' } as const;

/** Makes the database reject matching updates of a job's row with this SQLSTATE. */
async function rejectUpdates(context: TestContext, when: string, state: string) {
  const replica = await (await startApp(context)).open();
  await replica.pool.query(`
    create function reject() returns trigger language plpgsql as
      $$ begin raise 'the audit trigger doesn’t allow this' using errcode = '${state}'; end $$;
    create trigger reject before update on holdfast_guard.jobs for each row when (${when}) execute function reject()`);
  return replica;
}

describe.skipIf(!hasPostgres).concurrent('a job', { timeout: 120_000 }, () => {
  test.for([
    { kind: 'a data error', state: '22P05', retries: 1 },
    { kind: 'an unknown error', state: 'P0001', retries: 0 },
  ])('fails if the database keeps rejecting its result with $kind', async (given, context) => {
    const { holdfast } = await rejectUpdates(context, `new.state = 'completed'`, given.state);
    let runs = 0;
    const jobs = holdfast.defineJob('report', () => ++runs, { retries: given.retries });
    await context
      .expect(jobs.enqueueAndWait(undefined, { id: 'a', ...PATIENTLY }))
      .rejects.toThrow("rejected the attempt's result");
    context.expect(runs).toBe(given.retries + 1);
  });

  test('fails if the database keeps rejecting the text of its error', async (context) => {
    const { holdfast } = await rejectUpdates(context, `new.error like '%’%'`, '22P05');
    let runs = 0;
    const jobs = holdfast.defineJob('report', () => Promise.reject(new Error(`can’t ${++runs}`)), {
      retries: 0,
    });
    await context
      .expect(jobs.enqueueAndWait(undefined, { id: 'a', ...PATIENTLY }))
      .rejects.toThrow('failed. To resume it');
    context.expect(runs).toBe(1);
  });

  test('fails if an unknown error keeps its commit from starting', async (context) => {
    const { holdfast } = await rejectUpdates(context, 'new.commits > old.commits', 'P0001');
    const jobs = holdfast.defineJob('import', (_, job) => job.saveCheckpoint(1, () => {}), {
      retries: 0,
      initialCheckpoint: 0,
    });
    await context
      .expect(jobs.enqueueAndWait(undefined, { id: 'a', ...PATIENTLY }))
      .rejects.toMatchObject({
        code: 'job-failed',
        cause: { message: context.expect.stringContaining('audit trigger') },
      });
  });

  test('is reported as stalled if it keeps failing with unlimited retries', async (context) => {
    const { expect } = context;
    const { holdfast } = await (await startApp(context)).open();
    const fail = () => Promise.reject(new Error('still broken'));
    // The default is 15 minutes. The jobs suite covers it, by moving the row's time.
    await holdfast
      .defineJob('sync', fail, { retries: Infinity, stalledAfter: '2s' })
      .enqueue(undefined, { id: 'a' });
    await expect
      .poll(async () => (await diagnose(findStores(holdfast))).findings, { timeout: 30_000 })
      .toMatchObject([{ kind: 'stalled-job', error: 'Error: still broken' }]);
  });
});
