import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { sql } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/node-postgres';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installed } from '../../test/servers/daemon.ts';
import { type Postgres, postgresCommands, startPostgres } from '../../test/servers/postgres.ts';
import type { GuardOptions } from './grants/guard-options.ts';
import { FileJobs, JobGuard, MemoryJobs, PostgresJobs } from './job.ts';
import { MarkTable } from './marks/mark-table.ts';
import { PostgresGuard } from './postgres/guard.ts';
import { drizzleQuery } from './postgres/query.ts';

const held = (lock: string, token: number) => ({ lock, token });

type With = <T>(body: (jobs: JobGuard) => Promise<T>, options?: GuardOptions) => Promise<T>;

function behaves(run: With): void {
  it('raises no mark for a reader that it refuses', async () => {
    const kind = 'read-write-lock';
    const writer = { lock: 'rw', kind, mode: 'write', token: 5 } as const;
    const reader = { ...writer, mode: 'read', token: 6 } as const;
    await run((jobs) => jobs.start(writer, 'rw'), { kind });
    for (const step of ['start', 'finish'] as const) {
      const refused = run<unknown>((jobs) => jobs[step](reader, 'rw'), { kind });
      await expect(refused).rejects.toMatchObject({ code: 'wrong-lock' });
    }
    await run((jobs) => jobs.finish(writer, 'rw'), { kind });
  });

  it('stays done for every token', async () => {
    expect(await run((jobs) => jobs.start(held('a', 5), 'a'))).toEqual({
      state: 'run',
      attempt: 1,
    });
    const number = run((jobs) => jobs.finish(held('a', 5), 'a', 42 as never));
    await expect(number).rejects.toMatchObject({ code: 'invalid-argument' });
    await run((jobs) => jobs.finish(held('a', 5), 'a', 'made 3 reports'));
    const again = run((jobs) => jobs.finish(held('a', 5), 'a'));
    await expect(again).rejects.toMatchObject({ code: 'conflict', outcome: 'rejected' });
    for (const token of [4, 5, 6]) {
      expect(await run((jobs) => jobs.start(held('a', token), 'a'))).toEqual({
        state: 'done',
        result: 'made 3 reports',
      });
    }
  });

  it('cannot be started by an older holder if one lock protects all jobs', async () => {
    const all = { lock: 'reports' };
    await run((jobs) => jobs.start(held('reports', 9), 'monday'), all);
    const stale = { code: 'stale', details: { mark: 9 } };
    await expect(
      run((jobs) => jobs.start(held('reports', 5), 'tuesday'), all),
    ).rejects.toMatchObject(stale);
    await expect(
      run((jobs) => jobs.finish(held('reports', 5), 'tuesday'), all),
    ).rejects.toMatchObject(stale);
    // The refused start was no attempt.
    const start = await run((jobs) => jobs.start(held('reports', 9), 'tuesday'), all);
    expect(start).toEqual({ state: 'run', attempt: 1 });
  });

  it('keeps the authority of a lock when a grant names none', async () => {
    const all = { lock: 'monthly' };
    const start = (id: string, token: number, authorityName?: string) =>
      run((jobs) => jobs.start({ ...held('monthly', token), authorityName }, id), all);
    await start('may', 5, 'a'.repeat(16));
    await start('june', 6);
    await expect(start('july', 7, 'b'.repeat(16))).rejects.toMatchObject({ code: 'wrong-lock' });
  });

  it('cannot have a name that is reserved for the mark of a lock', async () => {
    const [all, name] = [{ lock: 'weekly' }, '.holdfast/all//weekly'];
    await run((jobs) => jobs.start(held('weekly', 5), 'report'), all);
    const reserved = run((jobs) => jobs.start(held('weekly', 5), name), all);
    await expect(reserved).rejects.toMatchObject({ code: 'invalid-argument' });
  });

  it('cannot be started by an older holder if only one of two guards names the lock', async () => {
    const all = { lock: 'daily' };
    await run((jobs) => jobs.start(held('daily', 9), 'wednesday'), all);
    await expect(run((jobs) => jobs.start(held('daily', 5), 'daily'))).rejects.toThrow('mark 9');
    await run((jobs) => jobs.start(held('daily', 10), 'daily'));
    const stale = run((jobs) => jobs.finish(held('daily', 9), 'wednesday'), all);
    await expect(stale).rejects.toThrow('mark 10');
  });

  it('is taken over only by a newer token, and the former worker cannot finish it', async () => {
    await run((jobs) => jobs.start(held('b', 5), 'b'));
    expect(await run((jobs) => jobs.start(held('b', 5), 'b'))).toEqual({
      state: 'run',
      attempt: 1,
    });
    expect(await run((jobs) => jobs.start(held('b', 7), 'b'))).toEqual({
      state: 'run',
      attempt: 2,
    });
    await expect(run((jobs) => jobs.start(held('b', 6), 'b'))).rejects.toThrow(
      'stale: token 6 < mark 7',
    );
    await expect(run((jobs) => jobs.finish(held('b', 5), 'b'))).rejects.toThrow(
      'stale: token 5 < mark 7',
    );
    expect(await run((jobs) => jobs.state('b'))).toMatchObject({
      attempts: 2,
      done: false,
      token: 7,
    });
    await run((jobs) => jobs.finish(held('b', 7), 'b'));
    expect(await run((jobs) => jobs.state('b'))).toMatchObject({ attempts: 2, done: true });
  });

  it('cannot be finished before it was started', async () => {
    await expect(run((jobs) => jobs.finish(held('c', 5), 'c'))).rejects.toMatchObject({
      code: 'conflict',
    });
    await run((jobs) => jobs.start(held('c', 5), 'c'));
    await expect(run((jobs) => jobs.finish(held('c', 6), 'c'))).rejects.toMatchObject({
      code: 'conflict',
    });
    expect(await run((jobs) => jobs.state('unknown'))).toBeUndefined();
  });

  it('is taken over by another permit of a semaphore, but not by an older holder of a permit', async () => {
    const permit = (slot: number, token: number) => ({
      ...held('f', token),
      kind: 'semaphore',
      slot,
    });
    const pool = { kind: 'semaphore' } as const;
    expect(await run((jobs) => jobs.start(permit(1, 9), 'f'), pool)).toMatchObject({ attempt: 1 });
    expect(await run((jobs) => jobs.start(permit(0, 5), 'f'), pool)).toMatchObject({ attempt: 2 });
    for (const older of [permit(0, 4), permit(1, 8)]) {
      await expect(run((jobs) => jobs.start(older, 'f'), pool)).rejects.toThrow('stale');
      await expect(run((jobs) => jobs.finish(older, 'f'), pool)).rejects.toThrow('stale');
    }
    await expect(run((jobs) => jobs.finish(permit(1, 9), 'f'), pool)).rejects.toMatchObject({
      code: 'conflict',
    });
    await run((jobs) => jobs.finish(permit(0, 5), 'f'), pool);
    expect(await run((jobs) => jobs.state('f'), pool)).toMatchObject({ done: true, token: 5 });
  });

  it('counts a new attempt for the process that has resumed a grant', async () => {
    const resumed = { ...held('resumed', 5), generation: 2 };
    const attempts = [];
    for (const grant of [held('resumed', 5), resumed, resumed]) {
      attempts.push(await run((jobs) => jobs.start(grant, 'resumed')));
    }
    expect(attempts).toEqual([1, 2, 2].map((attempt) => ({ state: 'run', attempt })));
    await expect(run((jobs) => jobs.finish(held('resumed', 5), 'resumed'))).rejects.toThrow(
      'has resumed',
    );
  });

  it('has one winner when ten tokens start at once and all try to finish', async () => {
    const tokens = Array.from({ length: 10 }, (_, i) => i + 1);
    await Promise.allSettled(
      tokens.map((token) => run((jobs) => jobs.start(held('d', token), 'd'))),
    );
    const ends = await Promise.allSettled(
      tokens.map((token) => run((jobs) => jobs.finish(held('d', token), 'd'))),
    );
    expect(ends.filter(({ status }) => status === 'fulfilled')).toHaveLength(1);
    expect(ends[9]?.status).toBe('fulfilled');
  });
}

describe('the job guard in memory', () => {
  const store = new MemoryJobs();
  behaves((body, options) => body(new JobGuard(store, options)));

  /** A guard whose process is paused before its update of this number, while `meanwhile` runs. */
  function pausedBefore(number: number, meanwhile: () => Promise<unknown>): JobGuard {
    let updates = 0;
    return new JobGuard({
      async update(id, decide) {
        if (++updates === number) await meanwhile();
        return await store.update(id, decide);
      },
    });
  }

  it.each([
    ['start', 2],
    ['start', 3],
    ['finish', 2],
  ] as const)(
    'refuses a %s that a newer holder overtakes before update %i',
    async (step, number) => {
      const [id, jobs] = [`overtaken/${step}/${number}`, new JobGuard(store)];
      await jobs.start(held(id, 5), id);
      const older = pausedBefore(number, () => jobs.start(held(id, 7), id));
      const stale = { code: 'stale', details: { token: 5, mark: 7 } };
      await expect(older[step](held(id, 5), id)).rejects.toMatchObject(stale);
      expect(await jobs.state(id)).toMatchObject({ token: 7, attempts: 2, done: false });
    },
  );
});

describe('the job guard on the embedded store', () => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-job-'));
  const store = FileJobs.open(root);
  afterAll(async () => {
    await store.close();
    rmSync(root, { recursive: true, force: true });
  });
  behaves((body, options) => body(new JobGuard(store, options)));

  it('keeps nothing of a forgotten job that had a lock of its own', async () => {
    const table = MarkTable.openStandalone(root);
    const before = await table.entries();
    const jobs = new JobGuard(store);
    await jobs.start(held('gone', 5), 'gone');
    await jobs.finish(held('gone', 5), 'gone');
    await store.forget((id) => id === 'gone');
    expect(await table.entries()).toEqual(before);
    await table.close();
  });

  it('forgets finished jobs that never come again', async () => {
    const jobs = new JobGuard(store);
    for (const id of ['old/1', 'old/2', 'new/1']) {
      await jobs.start(held(id, 5), id);
      if (id !== 'old/2') await jobs.finish(held(id, 5), id);
    }
    await store.forget((id) => id.startsWith('old/'));
    expect(await jobs.start(held('old/1', 6), 'old/1')).toEqual({ state: 'run', attempt: 1 });
    expect(await jobs.start(held('old/2', 6), 'old/2')).toEqual({ state: 'run', attempt: 2 });
    expect(await jobs.start(held('new/1', 6), 'new/1')).toMatchObject({ state: 'done' });
  });
});

describe.skipIf(!installed(...postgresCommands))('the job guard in PostgreSQL (Debian)', () => {
  let server: Postgres;
  let pool: pg.Pool;
  beforeAll(async () => {
    server = await startPostgres();
    pool = new pg.Pool({ connectionString: server.url, max: 10 });
    await PostgresGuard.install(pool);
  });
  afterAll(async () => {
    await pool?.end();
    await server?.stop();
  });

  const within: With = async (body, options) => {
    const tx = await pool.connect();
    try {
      await tx.query('begin');
      const result = await body(new JobGuard(new PostgresJobs(tx), options));
      await tx.query('commit');
      return result;
    } catch (error) {
      await tx.query('rollback');
      throw error;
    } finally {
      tx.release();
    }
  };
  behaves(within);

  it('rolls back the record and the effect together', async () => {
    const failed = within(async (run) => {
      await run.start(held('e', 5), 'e');
      throw new Error('effect failed');
    });
    await expect(failed).rejects.toThrow('effect failed');
    expect(await within((run) => run.state('e'))).toBeUndefined();
  });

  it('takes effect once when two tasks with one grant do it at the same time', async () => {
    await pool.query('create table payment (amount integer)');
    const grant = held('k', 5);
    await within((run) => run.start(grant, 'k'));
    const pay = async (): Promise<void> => {
      const tx = await pool.connect();
      try {
        await tx.query('begin');
        await tx.query('insert into payment values (100)');
        await new JobGuard(new PostgresJobs(tx)).finish(grant, 'k');
        await tx.query('commit');
      } finally {
        await tx.query('rollback');
        tx.release();
      }
    };
    const ends = await Promise.allSettled([pay(), pay()]);
    expect(ends.map(({ status }) => status).sort()).toEqual(['fulfilled', 'rejected']);
    // A retry after a commit whose answer was lost fails, too.
    await expect(pay()).rejects.toThrow('the job k is already finished');
    expect((await pool.query('select * from payment')).rows).toEqual([{ amount: 100 }]);
  });

  it('does not wait without limit for a holder that is paused in its transaction', async () => {
    const options = '-c lock_timeout=50';
    const hasty = new pg.Pool({ connectionString: server.url, max: 1, options });
    const [older, newer] = [held('p', 5), held('p', 6)];
    const takeOver = () => new JobGuard(new PostgresJobs(hasty)).start(newer, 'p');
    const late = { code: 'deadline-exceeded', outcome: 'rejected' };
    // The first transaction adds the record, and the second one changes it.
    for (const step of ['start', 'finish'] as const) {
      await within(async (run) => {
        await run[step](older, 'p');
        await expect(takeOver()).rejects.toMatchObject(late);
      });
    }
    expect(await takeOver()).toMatchObject({ state: 'done' });
    await hasty.end();
  });

  it('limits that wait if the session does not, and only that one', async () => {
    await pool.query(`create table limits (text text);
      create function note_limit() returns trigger language plpgsql as $$
        begin insert into public.limits values (current_setting('lock_timeout')); return new; end $$;
      create trigger note_limit before insert or update on holdfast_guard.job
        for each row execute function note_limit()`);
    const tx = await pool.connect();
    try {
      await tx.query('begin');
      const jobs = new PostgresJobs(tx);
      const record = { token: 5, attempts: 1, done: false };
      for (const done of [false, true])
        await jobs.update('q', () => ({ next: { ...record, done }, answer: undefined }));
      expect((await tx.query('show lock_timeout')).rows).toEqual([{ lock_timeout: '0' }]);
      const { rows } = await tx.query('select text from limits');
      expect(rows).toEqual([{ text: '1min' }, { text: '1min' }]);
    } finally {
      await tx.query('rollback');
      tx.release();
      await pool.query('drop function note_limit cascade; drop table limits');
    }
  });

  it('is taken over and finished through Drizzle, too', async () => {
    const jobs = new PostgresJobs(drizzleQuery(drizzle(pool), sql));
    const run = new JobGuard(jobs);
    await run.start(held('i', 5), 'i');
    await run.start(held('i', 6), 'i');
    await run.finish(held('i', 6), 'i', 'made');
    expect(await run.state('i')).toMatchObject({ token: 6, attempts: 2, result: 'made' });
  });

  describe('with a pool, which runs each query in its own transaction', () => {
    beforeAll(() => pool.query('truncate holdfast_guard.job'));
    behaves((body, options) => body(new JobGuard(new PostgresJobs(pool), options)));

    it('gives up when a record can never be replaced', async () => {
      const hidden = new PostgresJobs(async () => []);
      const start = new JobGuard(hidden).start(held('j', 4), 'j');
      await expect(start).rejects.toMatchObject({ code: 'conflict' });
    });

    it('never replaces a record with one of an older token', async () => {
      const newer = new JobGuard(new PostgresJobs(pool));
      await newer.start(held('g', 4), 'g');
      let isOvertaken = false;
      const older = new JobGuard(
        new PostgresJobs(async (text: string, params: unknown[]) => {
          const { rows } = await pool.query(text, params);
          if (!isOvertaken) {
            isOvertaken = true;
            await newer.start(held('g', 6), 'g');
          }
          return rows;
        }),
      );
      await expect(older.start(held('g', 5), 'g')).rejects.toMatchObject({ code: 'stale' });
      expect(await newer.state('g')).toMatchObject({ token: 6 });
    });
  });
});
