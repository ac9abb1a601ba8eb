import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest';
import { installed } from '../../../../../test/support/servers/daemon.ts';
import { postgresCommands } from '../../../../../test/support/servers/postgres.ts';
import { STORES, type StoreName } from '../../../../../test/support/stores/index.ts';
import type { Notes } from '../../../../../test/support/stores/notes.ts';
import { eventually } from '../../../../../test/support/waiting.ts';
import { deferred } from '../../base/deferred.ts';
import { listWorkFindings } from '../../client/survey/findings.ts';
import { openMemoryEngine } from '../../engine/memory.ts';
import type { DatabaseGuardOptions, EffectAttempt, JobRun } from '../../guard/index.ts';
import { type Client, connect, HoldfastError } from '../../index.ts';
import { REPORTS_MAX } from '../../model/work.ts';
import { andThen } from '../../testing/guard/and-then.ts';
import { Rows } from './rows.ts';

type Guard = Awaited<ReturnType<Notes['guard']>>;
type Run = JobRun<unknown>;

const NEEDS = {
  postgres: postgresCommands,
  mysql: ['mariadbd'],
  sqlite: ['g++', 'make'],
  mongodb: ['mongod'],
};
const YEARLY = '0 0 1 1 *';
const log = () => {};
const fail = (): never => {
  throw new Error('secret');
};
const refuses = (call: Promise<unknown>, code: string) =>
  expect(call).rejects.toMatchObject({ code });

/** Work that hangs until the test lets it return. */
function hang<T = void>() {
  const [begun, result] = [deferred<void>(), deferred<T>()];
  const work = (): Promise<T> => {
    begun.resolve();
    return result.promise;
  };
  return { work, begun: begun.promise, end: result.resolve };
}

/** Lets a test put a fault before or after the next transaction on a row. */
function aroundNextUpdate(around: (update: () => Promise<unknown>) => Promise<unknown>): void {
  const spy = vi.spyOn(Rows.prototype, 'update');
  spy.mockImplementation(function (this: Rows<unknown>, ...given) {
    spy.mockRestore();
    return around(() => this.update(...given));
  });
}

for (const name of Object.keys(STORES) as StoreName[])
  describe.skipIf(!installed(...NEEDS[name]))(`${name} (needs ${NEEDS[name]})`, () =>
    defineTests(name),
  );

function defineTests(name: StoreName): void {
  const engine = openMemoryEngine();
  const cleanups: (() => unknown)[] = [() => engine.close()];
  const opened: { close(): Promise<unknown> }[] = [];
  let notes: Notes;
  let hf: Client;
  let db: Guard;
  let other: Guard;
  let namespace = '';
  let tests = 0;
  /** On SQLite, the work of a transaction is synchronous. */
  const canAwait = name !== 'sqlite';

  const open = async (options: DatabaseGuardOptions = { hf }): Promise<Guard> => {
    const guard = await notes.guard(options);
    opened.push(guard);
    return guard;
  };
  /** Work that appends a text, and returns the result of `finish`. */
  const append =
    (text: unknown, finish: () => unknown = () => {}) =>
    (tx: unknown) =>
      andThen(notes.read(tx, namespace), (before) =>
        andThen(notes.write(tx, namespace, `${before ?? ''}${text}`), finish),
      );
  const written = async () => (await notes.readAll())[namespace];
  const importPages = (afterTwo?: () => unknown) => async (job: Run) => {
    for (let page = job.checkpoint ?? 0; page < 4; page++) {
      if (page === 2) await afterTwo?.();
      await job.commit(page + 1, append(page));
    }
    return job.checkpoint;
  };
  const effectStates = async () => (await db.effects.list()).map(({ state }) => state).join();

  beforeAll(async () => {
    const folder = await mkdtemp(join(tmpdir(), 'holdfast-durable-'));
    cleanups.push(() => rm(folder, { recursive: true }));
    const store = await STORES[name]();
    notes = await store.open(
      (await store.start({ cleanup: (step) => void cleanups.push(step), scratch: folder })).address,
    );
    cleanups.push(() => notes.close());
  }, 120_000);
  afterAll(async () => {
    for (const step of cleanups.reverse()) await step();
  }, 60_000);
  beforeEach(async () => {
    namespace = `test-${++tests}/`;
    hf = await connect(engine, { namespace, log });
    opened.push(hf);
    db = await open();
    other = await open();
  });
  afterEach(async () => {
    for (const part of opened.splice(0).reverse()) await part.close();
  });

  it('once commits one of many calls, and all get the stored result', async () => {
    await expect(db.once('a', append('x', fail))).rejects.toThrow('secret');
    const work = append('a', () => [new Date(0), `'\\\0é😀`]);
    const results = await Promise.all([
      db.once('a', work),
      other.once('a', work),
      db.once('a', work, { lock: 'l' }),
    ]);
    expect(results).toEqual(Array(3).fill([new Date(0).toJSON(), `'\\\0é😀`]));
    await db.once('A', append('A'));
    expect(await written()).toBe('aA');
  });

  it('bad values and ids are refused before the commit', async () => {
    for (const value of [1n, NaN, { a: new Map() }, fail, 'x'.repeat(65_535)])
      await expect(
        db.once(
          'a',
          append('x', () => value),
        ),
      ).rejects.toThrow('at most 65536 bytes');
    await refuses(
      db.job('j', (job) => job.commit(NaN, append('x'))),
      'invalid-argument',
    );
    await refuses(db.once('j', append('x')), 'invalid-argument');
    await refuses(db.effect('j', { call: fail }), 'invalid-argument');
    await refuses(db.once('', append('x')), 'invalid-argument');
    expect(await written()).toBeUndefined();
    await db.once('a', () => '"'.repeat(32_767));
    expect(await db.once('a', fail)).toHaveLength(32_767);
  });

  it('a job whose entry is refused as stale takes its lock again, but not for ever', async () => {
    const fenceAhead = async (lock: string, by: number) => {
      const old = await hf.lock(lock).run((grant) => grant.toJSON());
      await db.fence({ ...old, token: old.token + by }, { lock: namespace + lock });
    };
    await fenceAhead('j', 2);
    expect(await db.job('j', importPages())).toBe(4);
    await fenceAhead('k', 1_000_000);
    await refuses(db.job('k', fail), 'stale');
  });

  it.runIf(canAwait)('an effect that loses its lock during store takes it again', async () => {
    const call = vi.fn(() => 'a');
    let runs = 0;
    const store = async (tx: unknown, answer: string) => {
      if (++runs === 1)
        await hf
          .lock('l')
          .forceRelease({ reason: 'test' })
          .then(() => pause(20));
      await append(answer)(tx);
    };
    await db.effect('e', { call, store, lock: 'l' });
    expect([call.mock.calls.length, runs, await written()]).toEqual([1, 2, 'a']);
  });

  it('a job or an effect that waits for itself fails', async () => {
    await refuses(
      db.job('j', async () => await db.job('j', fail)),
      'deadlock',
    );
    await expect(
      db.effect('e', { call: async () => await db.effect('e', { call: fail }) }),
    ).rejects.toMatchObject({ cause: { code: 'deadlock' } });
  });

  it.runIf(canAwait)(
    'once fails if it waits for itself, and its wait for another call ends',
    async () => {
      await refuses(
        db.once('a', async () => await db.once('a', fail)),
        'deadlock',
      );
      const slow = hang();
      const stop = new AbortController();
      const first = refuses(db.once('a', slow.work, { signal: stop.signal }), 'cancelled');
      await slow.begun;
      await refuses(other.once('a', fail, { wait: '100ms' }), 'deadline-exceeded');
      stop.abort();
      expect(await db.once('a', () => 2)).toBe(2);
      slow.end();
      await first;
    },
  );

  it('a job goes on from its checkpoint, and its former worker gets the same result', async () => {
    const slow = hang();
    const first = db.job('j', importPages(slow.work), { retries: 0 });
    await slow.begun;
    expect(await db.jobs.list()).toMatchObject([{ id: 'j', state: 'running', checkpoint: 2 }]);
    await hf.lock('j').forceRelease({ reason: 'test' });
    expect(await other.job('j', importPages(), { retries: 0 })).toBe(4);
    slow.end();
    expect([await first, await written()]).toEqual([4, '0123']);
    expect(await db.jobs.list()).toMatchObject([{ state: 'done', commits: 4, attempt: 2 }]);
    await refuses(db.jobs.restart('j'), 'conflict');
    await refuses(db.jobs.cancel('none'), 'not-found');
  });

  it('a job without progress fails after its retries, until an operator restarts it', async () => {
    const rules = { retries: 1, backOff: '1ms' } as const;
    await refuses(db.job('j', importPages(fail), rules), 'job-failed');
    await refuses(other.job('j', importPages()), 'job-failed');
    expect(await db.jobs.list()).toMatchObject([
      { state: 'failed', attempt: 2, lastError: 'Error: secret' },
    ]);
    await (await open({})).jobs.restart(`${namespace}j`);
    expect([await db.job('j', importPages()), await written()]).toEqual([4, '0123']);
    await refuses(
      db.job('same', (job) => job.commit(1).then(fail), rules),
      'job-failed',
    );
    await refuses(
      db.job(
        'lost',
        (job) =>
          hf
            .lock('lost')
            .forceRelease({ reason: 'test' })
            .then(() => eventually(() => job.signal.aborted, 'the loss')),
        rules,
      ),
      'job-failed',
    );
    await db.job(
      'moving',
      (job) => job.checkpoint === 3 || job.commit(job.attempt).then(fail),
      rules,
    );
  });

  it('a cancelled job commits and calls nothing more', async () => {
    await refuses(
      db.job(
        'j',
        importPages(() => other.jobs.cancel('j')),
      ),
      'cancelled',
    );
    const call = vi.fn();
    await refuses(
      db.job('k', (job) => other.jobs.cancel('k').then(() => job.effect('e', { call }))),
      'cancelled',
    );
    expect([await written(), call.mock.calls]).toEqual(['01', []]);
  });

  it('a restart takes a job from a worker that hangs', async () => {
    const slow = hang();
    const first = db.job('j', importPages(slow.work), { ttl: '2s', stalledAfter: '1ms' });
    await slow.begun;
    await eventually(async () => (await db.jobs.list())[0]?.state === 'stalled', 'the stall');
    await other.jobs.restart('j');
    await other.job('j', importPages());
    slow.end();
    expect([await first, await written()]).toEqual([4, '0123']);
  });

  it('close neither finishes a job nor counts as its failure, and saves an answer on its way', async () => {
    const [work, call] = [hang(), hang<string>()];
    const ended = [
      refuses(db.job('j', work.work), 'closed'),
      refuses(db.effect('e', { call: call.work }), 'closed'),
    ];
    await Promise.all([work.begun, call.begun]);
    const closing = db.close();
    work.end();
    call.end('paid');
    await Promise.all([closing, ...ended]);
    expect(await other.jobs.list()).toMatchObject([{ state: 'stalled' }]);
    expect(await other.job('j', importPages(), { retries: 0 })).toBe(4);
    expect(await other.effect('e', { call: fail })).toBe('paid');
  });

  it.each(canAwait ? ['once', 'effect'] : ['effect'])(
    'the drain of the client waits for %s',
    async (kind) => {
      const slow = hang();
      const running =
        kind === 'once'
          ? db.once('a', (tx) => slow.work().then(() => append('a')(tx)))
          : db.effect('a', { call: slow.work, store: append('a') });
      await slow.begun;
      const closing = hf.close({ drain: '20s' }).then(() => 'closed');
      const early = await Promise.race([closing, pause(100, 'waits')]);
      slow.end();
      await Promise.all([closing, running]);
      expect([early, await written()]).toEqual(['waits', 'a']);
    },
  );

  it.each(['job', 'tick'])(
    'a client that closes hands over its %s without a failure',
    async (kind) => {
      const next = await connect(engine, { namespace, log });
      opened.push(next);
      const successor = await open({ hf: next });
      const [begun, rules] = [deferred<void>(), { retries: 0 }];
      const work = ({ signal }: Run) => {
        begun.resolve();
        return pause(60_000, 0, { signal });
      };
      const first =
        kind === 'job' ? db.job('j', work, rules) : db.scheduleJob('j', YEARLY, work, rules).run();
      const ended = refuses(first, 'closed');
      await begun.promise;
      if (kind === 'tick') successor.scheduleJob('j', YEARLY, importPages(), rules);
      const second = kind === 'job' && successor.job('j', importPages(), rules);
      // The database is slower than the engine.
      const slow = vi.spyOn(Rows.prototype, 'update');
      slow.mockImplementation(function (this: Rows<unknown>, ...given) {
        slow.mockRestore();
        return pause(150).then(() => this.update(...given));
      });
      await Promise.all([hf.close(), ended, second]);
      const hasEnded = async () => /done|failed/.test((await successor.jobs.list())[0]!.state);
      await eventually(hasEnded, 'the end of the job');
      expect(await successor.jobs.list()).toMatchObject([{ state: 'done', lastError: undefined }]);
    },
  );

  it('a schedule finishes the restarted job of an earlier tick', async () => {
    const broken = db.scheduleJob('s', YEARLY, importPages(fail), { retries: 0 });
    await refuses(broken.run(), 'job-failed');
    await broken.stop();
    const { id } = (await db.jobs.list())[0]!;
    await db.jobs.restart(id);
    other.scheduleJob('s', YEARLY, (job, tick) => importPages()(job).then(() => tick.id));
    await eventually(async () => (await db.jobs.list())[0]?.state === 'done', 'the job');
    expect([await db.job(id, fail), await written()]).toEqual([id, '0123']);
  });

  /** Leaves open jobs of the schedule `s`, whose ticks have ended. */
  const leaveOpenJobs = async (count: number): Promise<void> => {
    const broken = db.scheduleJob('s', YEARLY, fail, { retries: 0 });
    for (let left = count; left > 0; left--) await refuses(broken.run(), 'job-failed');
    await broken.stop();
    for (const { id } of await db.jobs.list()) await db.jobs.restart(id);
  };

  it('stop waits for a job that the schedule has resumed', async () => {
    await leaveOpenJobs(1);
    const slow = hang();
    const schedule = other.scheduleJob('s', YEARLY, importPages(slow.work));
    await slow.begun;
    await refuses(schedule.stop({ wait: '50ms' }), 'deadline-exceeded').finally(slow.end);
    await schedule.stop();
    expect(await written()).toBe('0123');
  });

  it('a resumed job that hangs without its lock does not block the next one', async () => {
    await leaveOpenJobs(2);
    const slow = hang();
    other.scheduleJob('s', YEARLY, vi.fn().mockImplementationOnce(slow.work));
    await slow.begun;
    await hf.lock('s').forceRelease({ reason: 'test' });
    const isDone = async () => (await db.jobs.list()).some(({ state }) => state === 'done');
    await eventually(isDone, 'the next job').finally(slow.end);
  });

  it.runIf(name === 'sqlite')('failed jobs do not push an open one out of the list', async () => {
    const ids = Array.from({ length: REPORTS_MAX + 1 }, (_, index) => `j${index}`);
    for (const id of ids) await refuses(db.job(id, fail, { retries: 0 }), 'job-failed');
    const listed = (await db.jobs.list()).map(({ id }) => id);
    const hidden = ids.find((id) => !listed.includes(id))!;
    await db.jobs.restart(hidden);
    expect((await db.jobs.list()).map(({ id }) => id)).toContain(hidden);
  });

  it.each(['confirmed', 'unconfirmed'])(
    'close takes back an intent that is %s, if its call has not begun',
    async (kind) => {
      let closing: unknown;
      aroundNextUpdate(async (update) => {
        const row = await update();
        closing = db.close();
        await pause(20);
        if (kind === 'confirmed') return row;
        throw new HoldfastError('closed', 'the commit was cut off', { outcome: 'unknown' });
      });
      await refuses(db.effect('e', { call: fail }), 'closed');
      await closing;
      expect(await other.effects.list()).toEqual([]);
      expect(await other.effect('e', { call: () => 1 })).toBe(1);
    },
  );

  it('wait ends an effect whose answer cannot be saved yet, and the answer is saved later', async () => {
    const outage = hang();
    const call = () => {
      aroundNextUpdate((update) => outage.work().then(update));
      return 'paid';
    };
    await expect(db.effect('e', { call, wait: '1s' })).rejects.toMatchObject({
      code: 'deadline-exceeded',
      outcome: 'unknown',
    });
    outage.end();
    expect(await other.effect('e', { call: fail })).toBe('paid');
  });

  it('an effect calls once for all callers, and keeps its answer if store fails', async () => {
    const call = vi.fn(() => pause(50, 'token'));
    await Promise.all(
      [db, other].map((one) =>
        expect(one.effect('e', { call, store: fail })).rejects.toThrow('secret'),
      ),
    );
    expect(await effectStates()).toBe('answered');
    const store = (tx: unknown, answer: string) => append(answer, () => 1)(tx);
    expect(
      await Promise.all([
        db.effect('e', { call, store, lock: 'l' }),
        other.effect('e', { call, store }),
      ]),
    ).toEqual([1, 1]);
    expect([call.mock.calls.length, await written(), await effectStates()]).toEqual([
      1,
      'token',
      '',
    ]);
  });

  it('an effect in doubt waits for an operator, whose permission counts once', async () => {
    const call = vi.fn(fail);
    await expect(db.effect('e', { call, hadNoEffect: () => true })).rejects.toThrow('secret');
    expect(await effectStates()).toBe('');
    for (const one of [db, other]) await refuses(one.effect('e', { call }), 'in-doubt');
    expect(await db.effects.list()).toMatchObject([
      { state: 'in-doubt', attempts: 2, lastError: 'Error' },
    ]);
    await db.effects.resolve('e', 'call-again', { attempts: 2 });
    await Promise.all([db, other].map((one) => refuses(one.effect('e', { call }), 'in-doubt')));
    await refuses(db.effects.resolve('e', 'call-again', { attempts: 2 }), 'conflict');
    await db.effects.resolve('e', { answer: 7 });
    expect([await db.effect('e', { call }), call.mock.calls.length]).toEqual([7, 3]);
  });

  it('recover allows one call for all callers, and a late answer is used or reported', async () => {
    const calls = {
      again: hang<string>(),
      found: hang<string>(),
      late: hang<string>(),
      gone: hang<string>(),
    };
    await Promise.all(
      Object.entries(calls).map(([id, { work }]) =>
        refuses(db.effect(id, { call: work, timeLimit: '1s' }), 'in-doubt'),
      ),
    );
    const recover = () => pause(50, 'call-again' as const);
    await expect(
      db.effect('again', { call: fail, recover, hadNoEffect: () => true }),
    ).rejects.toThrow('secret');
    const { key, state } = (await db.effects.list()).find(({ id }) => id === 'again')!;
    expect(state).toBe('in-doubt');
    const call = vi.fn((attempt: EffectAttempt) => pause(100, attempt.key));
    expect(
      await Promise.all([db, other].map((one) => one.effect('again', { call, recover }))),
    ).toEqual([key, key]);
    expect(await db.effect('found', { call, recover: () => ({ answer: 'found' }) })).toBe('found');
    await db.effects.resolve('gone', 'abandon');
    for (const { end } of Object.values(calls)) end('late');
    await db.close();
    expect(await other.effect('late', { call })).toBe('late');
    await refuses(other.effect('gone', { call }), 'cancelled');
    expect(await other.effects.lateAnswers('again')).toEqual(['late']);
    await other.effects.resolve('again', 'abandon');
    expect(await other.effects.list()).toMatchObject(Array(2).fill({ state: 'late-answer' }));
    expect([await other.effect('again', { call }), call.mock.calls.length]).toEqual([key, 1]);
  });

  it('an answer that nobody stores needs attention after a minute', async () => {
    await expect(db.effect('e', { call: () => 1, store: fail })).rejects.toThrow('secret');
    const findings = async () =>
      listWorkFindings((await db.effects.list()).map((one) => ({ ...one, database: 0 })));
    expect(await findings()).toEqual([]);
    const later = vi.spyOn(Date, 'now').mockReturnValue(Date.now() + 61_000);
    expect(await findings().finally(() => later.mockRestore())).toMatchObject([
      { kind: 'unstored-answer' },
    ]);
  });

  it('an answer that cannot be stored leads to no second call', async () => {
    const effect = { call: vi.fn(() => 1n), recover: () => 'call-again' as const };
    const error = await db.effect('e', effect).catch((thrown) => thrown);
    expect([error.code, error.answer]).toEqual(['invalid-argument', 1n]);
    await refuses(other.effect('e', effect), 'in-doubt');
    expect(effect.call).toHaveBeenCalledOnce();
  });

  it('finished rows expire, but not open ones or the effects of an unfinished job', async () => {
    const brief = await open({ hf, rememberFor: '1ms' });
    await refuses(
      brief.job('j', (job) => job.effect('e', { call: () => 1 }).then(fail), { retries: 0 }),
      'job-failed',
    );
    await refuses(brief.effect('doubt', { call: fail }), 'in-doubt');
    await brief.job('done', () => 1);
    await brief.effect('e', { call: () => 1 });
    await brief.close();
    await pause(5);
    await other.once('sweep', () => {});
    await other.close();
    expect([
      await db.effect('e', { call: () => 2 }),
      await db.effect('j/e', { call: () => 2 }),
    ]).toEqual([2, 1]);
    expect([await db.jobs.list(), await effectStates()]).toMatchObject([[{ id: 'j' }], 'in-doubt']);
  });

  it('the rows of a test hinder neither the next test nor the application', async () => {
    for (const round of [1, 2]) {
      await using own = await connect('memory:', { namespace, log });
      const guard = await open({ hf: own });
      await guard.once('a', append(round));
      await refuses(guard.job('of-test', fail, { retries: 0 }), 'job-failed');
      expect(await guard.jobs.list()).toHaveLength(1);
    }
    await db.once('a', append(3));
    expect(await written()).toBe('123');
    expect(JSON.stringify(await (await open({})).jobs.list())).not.toContain('of-test');
  });
}
