import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { ManualClock } from '../base/clock.ts';
import { connect } from '../client/client.ts';
import type { PresentedGrant } from './grants/presented-grant.ts';
import { guardJobs, type JobGuardOptions, type Jobs } from './job.ts';

const held = (lock: string, token: number) => ({ lock, token });
const root = mkdtempSync(join(tmpdir(), 'holdfast-job-'));
afterAll(() => rmSync(root, { recursive: true, force: true }));

/** Opens the guard again for each call, like another process. */
function jobs(options?: JobGuardOptions) {
  const enter = async <T>(grant: PresentedGrant, work: (jobs: Jobs) => Promise<T>): Promise<T> => {
    await using guard = await guardJobs(root, options);
    return await guard.enter(grant, work);
  };
  return {
    start: (grant: PresentedGrant, id: string) => enter(grant, (all) => all.start(id)),
    finish: (grant: PresentedGrant, id: string, result?: string) =>
      enter(grant, (all) => all.finish(id, result)),
  };
}

describe('a job', () => {
  it('raises no mark for a reader that it refuses', async () => {
    const kind = 'read-write-lock';
    const writer = { lock: 'rw', kind, mode: 'write', token: 5 } as const;
    const reader = { ...writer, mode: 'read', token: 6 } as const;
    await jobs({ kind }).start(writer, 'rw');
    for (const step of ['start', 'finish'] as const) {
      const refused = jobs({ kind })[step](reader, 'rw');
      await expect(refused).rejects.toMatchObject({ code: 'wrong-lock' });
    }
    await jobs({ kind }).finish(writer, 'rw');
  });

  it('stays done for every later holder', async () => {
    expect(await jobs().start(held('a', 5), 'a')).toEqual({
      state: 'run',
      attempt: 1,
    });
    const number = jobs().finish(held('a', 5), 'a', 42 as never);
    await expect(number).rejects.toMatchObject({ code: 'invalid-argument' });
    await jobs().finish(held('a', 5), 'a', 'made 3 reports');
    const again = jobs().finish(held('a', 5), 'a');
    await expect(again).rejects.toMatchObject({ code: 'conflict', outcome: 'rejected' });
    for (const token of [5, 6]) {
      expect(await jobs().start(held('a', token), 'a')).toEqual({
        state: 'done',
        result: 'made 3 reports',
      });
    }
  });

  it('cannot be started by an older holder if one lock protects all jobs', async () => {
    const all = { lock: 'reports' };
    await jobs(all).start(held('reports', 9), 'monday');
    const stale = { code: 'stale', details: { mark: 9 } };
    await expect(jobs(all).start(held('reports', 5), 'tuesday')).rejects.toMatchObject(stale);
    await expect(jobs(all).finish(held('reports', 5), 'tuesday')).rejects.toMatchObject(stale);
    // The refused start was no attempt.
    const start = await jobs(all).start(held('reports', 9), 'tuesday');
    expect(start).toEqual({ state: 'run', attempt: 1 });
  });

  it('keeps the authority of a lock when a grant names none', async () => {
    const all = { lock: 'monthly' };
    const start = (id: string, token: number, authorityName?: string) =>
      jobs(all).start({ ...held('monthly', token), authorityName }, id);
    await start('may', 5, 'a'.repeat(16));
    await start('june', 6);
    await expect(start('july', 7, 'b'.repeat(16))).rejects.toMatchObject({ code: 'wrong-lock' });
  });

  it('cannot be started by an older holder if only one of two guards names the lock', async () => {
    const all = { lock: 'daily' };
    await jobs(all).start(held('daily', 9), 'wednesday');
    await expect(jobs().start(held('daily', 5), 'daily')).rejects.toThrow('mark 9');
    await jobs().start(held('daily', 10), 'daily');
    const stale = jobs(all).finish(held('daily', 9), 'wednesday');
    await expect(stale).rejects.toThrow('mark 10');
  });

  it('is taken over only by a newer token, and the former worker cannot finish it', async () => {
    await jobs().start(held('b', 5), 'b');
    expect(await jobs().start(held('b', 5), 'b')).toEqual({
      state: 'run',
      attempt: 1,
    });
    expect(await jobs().start(held('b', 7), 'b')).toEqual({
      state: 'run',
      attempt: 2,
    });
    await expect(jobs().start(held('b', 6), 'b')).rejects.toThrow('stale: token 6 < mark 7');
    await expect(jobs().finish(held('b', 5), 'b')).rejects.toThrow('stale: token 5 < mark 7');
    await jobs().finish(held('b', 7), 'b');
  });

  it('cannot be finished before it was started', async () => {
    await expect(jobs().finish(held('c', 5), 'c')).rejects.toMatchObject({
      code: 'conflict',
    });
    await jobs().start(held('c', 5), 'c');
    await expect(jobs().finish(held('c', 6), 'c')).rejects.toMatchObject({
      code: 'conflict',
    });
  });

  it('is taken over by another permit of a semaphore, but not by an older holder of a permit', async () => {
    const permit = (slot: number, token: number) => ({
      ...held('f', token),
      kind: 'semaphore',
      slot,
    });
    const pool = { kind: 'semaphore' } as const;
    expect(await jobs(pool).start(permit(1, 9), 'f')).toMatchObject({ attempt: 1 });
    expect(await jobs(pool).start(permit(0, 5), 'f')).toMatchObject({ attempt: 2 });
    for (const older of [permit(0, 4), permit(1, 8)]) {
      await expect(jobs(pool).start(older, 'f')).rejects.toThrow('stale');
      await expect(jobs(pool).finish(older, 'f')).rejects.toThrow('stale');
    }
    await expect(jobs(pool).finish(permit(1, 9), 'f')).rejects.toMatchObject({
      code: 'conflict',
    });
    await jobs(pool).finish(permit(0, 5), 'f');
  });

  it('counts a new attempt for the process that has resumed a grant', async () => {
    const resumed = { ...held('resumed', 5), generation: 2 };
    const attempts = [];
    for (const grant of [held('resumed', 5), resumed, resumed]) {
      attempts.push(await jobs().start(grant, 'resumed'));
    }
    expect(attempts).toEqual([1, 2, 2].map((attempt) => ({ state: 'run', attempt })));
    await expect(jobs().finish(held('resumed', 5), 'resumed')).rejects.toThrow('has resumed');
  });

  it('has one winner when ten tokens start at once and all try to finish', async () => {
    const tokens = Array.from({ length: 10 }, (_, i) => i + 1);
    await Promise.allSettled(tokens.map((token) => jobs().start(held('d', token), 'd')));
    const ends = await Promise.allSettled(
      tokens.map((token) => jobs().finish(held('d', token), 'd')),
    );
    expect(ends.filter(({ status }) => status === 'fulfilled')).toHaveLength(1);
    expect(ends[9]?.status).toBe('fulfilled');
  });

  it('cannot be changed by a holder that is overtaken after it has entered', async () => {
    await using guard = await guardJobs(root);
    await guard.enter(held('g', 5), async (older) => {
      await older.start('g');
      await guard.fence(held('g', 7));
      await expect(older.start('g')).rejects.toThrow('stale: token 5 < mark 7');
      await expect(older.finish('g')).rejects.toThrow('stale: token 5 < mark 7');
    });
  });

  it('needs its own lock, and a handle whose work still runs', async () => {
    await using hf = await connect('memory:');
    await using guard = await guardJobs(join(root, 'own'), { hf });
    const other = guard.withLock('h', (all) => all.start('i'));
    await expect(other).rejects.toMatchObject({ code: 'wrong-lock' });
    const ended = await guard.withLock('h', (all) => all);
    await expect(ended.start('h')).rejects.toMatchObject({ code: 'closed' });
  });

  it('is forgotten after `rememberFor`', async () => {
    const clock = new ManualClock();
    await using guard = await guardJobs(join(root, 'brief'), {
      clock,
      lock: 'all',
      rememberFor: '1m',
    });
    await guard.enter(held('all', 5), async (all) => {
      for (const id of ['old', 'new']) {
        await all.start(id);
        await all.finish(id);
        clock.advance(40_000);
      }
      expect(await all.start('new')).toMatchObject({ state: 'done' });
      expect(await all.start('old')).toEqual({ state: 'run', attempt: 1 });
    });
  });
});
