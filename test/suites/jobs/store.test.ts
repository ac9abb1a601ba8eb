/** Checks that each database implements the job statements according to their contract. */
import { randomUUID } from 'node:crypto';
import { beforeAll, beforeEach, describe, expect, onTestFinished, test } from 'vitest';
import { hasPostgres } from '#support/postgres-backend.ts';
import { installed } from '#support/servers/daemon.ts';
import { newJob } from '../../../packages/holdfast/src/jobs/job-rows.ts';
import { COLUMNS, type JobRow } from '../../../packages/holdfast/src/jobs/store/schema.ts';
import {
  count,
  countUpTo,
  evict,
  hold,
  insert,
  NEXT_TICKET,
  put,
  READ_NAME,
  READ_TIME,
  remove,
  type Selection,
  type Statement,
  select,
  update,
  updateReturning,
  type Where,
} from '../../../packages/holdfast/src/jobs/store/statements.ts';
import { startMongoShop } from '../database/mongodb.ts';
import type { Server } from '../database/pair.ts';
import { stayInside } from '../database/scene.ts';
import { startMysqlShop, startPostgresShop } from '../database/sql.ts';
import { startSqliteShop } from '../database/sqlite.ts';
import { interceptStatements, type Replica } from './replica.ts';
import { JOB, range, Scene, Stop } from './scene.ts';

const DATABASES = [
  { name: 'PostgreSQL', start: startPostgresShop, isPresent: hasPostgres },
  { name: 'MySQL', start: startMysqlShop, isPresent: installed('mariadbd') },
  { name: 'SQLite', start: startSqliteShop, isPresent: true },
  { name: 'MongoDB', start: startMongoShop, isPresent: installed('mongod') },
];
/**
 * This wait is shorter than the servers' own lock and transaction timeouts, so a test can't pass
 * just because one of those expired.
 */
const SOON = { waitMs: 20_000 };
const ODD_TEXT = `$é 😀 '"?\\ :name $1 `;

let scene: Scene;

const run = async <R>(statement: Statement<R>, { tables }: Replica = scene.own) =>
  (await tables.run([statement], SOON))[0] as R;
const job = (id: string, columns: Partial<JobRow> = {}) => ({
  ...newJob(scene.own.tables, { name: JOB, id }),
  due_at: 0,
  ...columns,
});
const add = (...ids: string[]) =>
  run(
    insert(
      'jobs',
      ids.map((id) => job(id)),
    ),
  );
const waiting = () => ({ state: 'waiting', namespace: scene.namespace, name: JOB }) as const;
const raise = (id: string) =>
  update('jobs', { where: { key: job(id).key }, set: { error: 'raised' }, increment: 'commits' });
const take = (limit: number) =>
  update('jobs', {
    where: waiting(),
    orderBy: ['due_at', 'id'],
    limit,
    set: { state: 'running' },
    increment: 'attempts',
  });

async function listIds(where: Where<JobRow> = {}, page: Partial<Selection<JobRow>> = {}) {
  const rows = await run(
    select('jobs', { where: { ...waiting(), ...where }, orderBy: ['id'], ...page }),
  );
  return rows.map(({ id }) => id);
}

function commit({ tables }: Replica, opening: Statement[], callback: (tx: unknown) => unknown) {
  const committing = tables.host.commit({
    ...SOON,
    name: 'test',
    tag: randomUUID(),
    opening,
    callback,
    retryTransaction: false,
  });
  return committing.then((result) => result === 'committed');
}

beforeAll(interceptStatements);

for (const { name, start, isPresent } of DATABASES) {
  describe.skipIf(!isPresent)(`the job store on ${name}`, () => {
    let server: Server;
    beforeAll(async () => {
      server = await start();
      return () => server.stop();
    }, 600_000);
    beforeEach(async () => {
      scene = new Scene(server, '');
      onTestFinished(() => scene.close());
      // Open three instances at once, so that the first test also covers a race to create the
      // tables.
      [scene.own] = await Promise.all([scene.open(), scene.open(), scene.open()]);
    });

    test("reports the database's time and name", async () => {
      const beforeMs = Date.now();
      const databaseMs = await run(READ_TIME);
      expect(databaseMs).toBeGreaterThanOrEqual(beforeMs - 1);
      expect(databaseMs).toBeLessThanOrEqual(Date.now() + 1);
      expect(await run(READ_NAME)).toContain(`${name} database "`);
    });
    testRows();
    testOrdering();
    describe.skipIf(name === 'SQLite')('while another transaction is open', () => testLocks(name));
  });
}

function testRows(): void {
  test('returns each column as it was written, and null for omitted columns', async () => {
    const nulls = Object.fromEntries(Object.keys(COLUMNS.jobs).map((column) => [column, null]));
    const rows = [
      job(ODD_TEXT, { payload: ODD_TEXT.repeat(4_000), error: '', at_most_once: false }),
      job('語'.repeat(512), {
        commits: 2 ** 53 - 1,
        at_most_once: true,
        due_at: Date.UTC(2400, 1, 29) + 7,
      }),
    ];
    expect(await run(insert('jobs', rows))).toBe(2);
    expect(await run(select('jobs', { where: waiting(), orderBy: ['id'] }))).toEqual(
      rows.map((row) => ({ ...nulls, ...row })),
    );
  });

  test('compares and sorts strings byte by byte', async () => {
    const long = range(5).map((end) => '語'.repeat(500) + end);
    const ids = ['A', 'a', 'a ', 'á', ...long, 'ｚ', '😀', '😁'];
    await add(...ids.toReversed());
    expect(await listIds()).toEqual(ids);
    for (const id of ids) expect(await listIds({ id })).toEqual([id]);
    expect(await listIds({ name: [JOB.toUpperCase(), `${JOB} `] })).toEqual([]);
  });

  test('compares and sorts integer columns numerically', async () => {
    await run(insert('jobs', [job('a', { commits: 10 }), job('b', { commits: 9 })]));
    expect(await listIds({}, { orderBy: ['commits'] })).toEqual(['b', 'a']);
    expect(await listIds({ commits: { atMost: 9 } })).toEqual(['b']);
  });

  test('filters and counts rows by a list, a range, or null', async () => {
    await run(
      insert('jobs', [
        job('a'),
        job('b', { stalls_at: null }),
        job('c', { stalls_at: 1 }),
        job('d', { stalls_at: 2 }),
      ]),
    );
    expect(await listIds({ stalls_at: null })).toEqual(['a', 'b']);
    expect(await listIds({ stalls_at: { atMost: 1 } })).toEqual(['c']);
    expect(await listIds({ stalls_at: { atLeast: 2, atMost: 2 } })).toEqual(['d']);
    const groups = await run(
      count('jobs', { ...waiting(), id: ['a', 'b', 'c'] }, ['name', 'stalls_at']),
    );
    expect(groups.sort((a, b) => a.count - b.count)).toEqual([
      { name: JOB, stalls_at: 1, count: 1 },
      { name: JOB, stalls_at: null, count: 2 },
    ]);
  });

  test('stops counting at a limit', async () => {
    await run(
      insert(
        'jobs',
        [...'abc'].map((id) => job(id)),
      ),
    );
    const countTo = (limit: number) =>
      run(countUpTo('jobs', { where: waiting(), groupBy: ['name'], limit }));
    expect(await countTo(2)).toEqual([{ name: JOB, count: 2 }]);
    expect(await countTo(4)).toEqual([{ name: JOB, count: 3 }]);
  });

  test('resumes from a cursor in ascending or descending order', async () => {
    await run(
      insert(
        'jobs',
        [...'eabcd'].map((id, at) => job(id, { due_at: Math.ceil(at / 3) })),
      ),
    );
    const page = { orderBy: ['name', 'due_at', 'id'], after: [JOB, 1, 'b'] } as const;
    for (const name of [JOB, [JOB, 'other']]) {
      expect(await listIds({ name }, page)).toEqual(['c', 'd']);
      expect(await listIds({ name }, { ...page, isDescending: true })).toEqual(['a', 'e']);
      expect(await listIds({ name }, { ...page, limit: 1 })).toEqual(['c']);
    }
  });

  test('insert, update, and remove return the number of rows that they affected', async () => {
    expect([await add('a'), await run(raise('a')), await add('a'), await add('a', 'b')]).toEqual([
      1, 1, 0, 1,
    ]);
    const where = { key: [job('a').key, job('b').key], commits: 1 };
    expect(await run(update('jobs', { where, set: { error: null } }))).toBe(1);
    expect([await run(remove('jobs', { where })), await run(raise('a'))]).toEqual([1, 0]);
    expect(await listIds()).toEqual(['b']);
  });

  test('put inserts a new row or replaces an existing one', async () => {
    const key = randomUUID();
    for (const result of ['1', null]) {
      const row = {
        key,
        namespace: '',
        id: 'a',
        payload_hash: null,
        result,
        expires_at: scene.own.tables.now() + 3_600_000,
      };
      await run(put('idempotency_keys', row));
      expect(await run(select('idempotency_keys', { where: { key, namespace: '' } }))).toEqual([
        row,
      ]);
    }
  });

  test('an update or delete with a limit changes the first rows in sort order', async () => {
    await add(...'edcba');
    expect(await run(take(2))).toBe(2);
    expect(await run(remove('jobs', { where: waiting(), orderBy: ['id'], limit: 1 }))).toBe(1);
    expect(await listIds()).toEqual(['d', 'e']);
  });

  test('setSome only changes rows where the whereNull column is null', async () => {
    await run(
      insert('jobs', [
        job('a'),
        job('b', { error: 'set', holder: 'old' }),
        job('c', { error: 'set' }),
      ]),
    );
    const change = {
      set: { commits: 1 },
      setSome: { whereNull: 'error', set: { holder: 'new' } },
    } as const;
    expect(await run(update('jobs', { where: waiting(), limit: 3, ...change }))).toBe(3);
    const rows = await run(select('jobs', { where: waiting(), orderBy: ['id'] }));
    expect(rows.map(({ holder }) => holder)).toEqual(['new', 'old', null]);
  });

  test('concurrent claims each get at least one row, respect their limit, and never share a row', async () => {
    await add(...range(100));
    const counts = await Promise.all(range(24).map(() => run(take(2))));
    expect(counts.filter((taken) => taken < 1 || taken > 2)).toEqual([]);
    expect(await listIds({ state: 'running', attempts: { atLeast: 2 } })).toEqual([]);
  });

  test("rejects a tx that isn't an open transaction", async () => {
    const jobs = scene.holdfast.defineJob(JOB);
    await expect(async () => jobs.enqueue(undefined, { id: 'a', tx: {} })).rejects.toMatchObject({
      code: 'invalid-argument',
    });
    let ended: unknown;
    await commit(scene.own, [], (tx) => {
      ended = tx;
    });
    await expect(async () => jobs.enqueue(undefined, { id: 'a', tx: ended })).rejects.toThrow();
    expect(await listIds()).toEqual([]);
  });
}

function testOrdering(): void {
  test('the ticket that orders a new job is higher than every committed one, in any process', async () => {
    const other = await scene.open();
    let highest = -1;
    for (const [at, id] of range(20).entries()) {
      const replica = at % 2 ? other : scene.own;
      const ticket = await run(NEXT_TICKET, replica);
      expect(Number.isSafeInteger(ticket)).toBe(true);
      expect(ticket).toBeGreaterThan(highest);
      await run(insert('jobs', [job(id, { ticket })]), replica);
      expect(await listIds({ ticket })).toEqual([id]);
      highest = ticket;
    }
  });

  test('giving an ordering key to a second job throws conflict', async () => {
    const [ordering_hash, otherHash] = [randomUUID(), randomUUID()];
    const rows = [...'abc'].map((id) => job(id, { ordering_hash }));
    await run(insert('jobs', [...rows, job('x', { ordering_hash: otherHash })]));
    const setKey = (id: string, has_key: true | null) =>
      scene.own.tables.send([
        update('jobs', { where: { key: [job(id).key] }, set: { has_key }, limit: 1 }),
      ]);
    expect([await setKey('a', true), await setKey('x', true)]).toEqual([[1], [1]]);
    await expect(setKey('b', true)).rejects.toMatchObject({ code: 'conflict' });
    await setKey('a', null);
    await Promise.allSettled([setKey('b', true), setKey('c', true)]);
    expect(await listIds({ has_key: true, ordering_hash })).toHaveLength(1);
  });

  test('updateReturning returns either the changed rows or their count', async () => {
    await add(...'cadb');
    const change = {
      where: waiting(),
      orderBy: ['due_at', 'id'],
      set: { state: 'running' },
    } as const;
    const takeLast = (limit: number) =>
      run(updateReturning('jobs', ['id', 'state'], { ...change, isDescending: true, limit }));
    const rows = [...'cd'].map((id) => expect.objectContaining({ id, state: 'running' }));
    expect(await takeLast(2)).toBeOneOf([2, rows]);
    expect(await listIds()).toEqual(['a', 'b']);
    await takeLast(9);
    expect(await takeLast(9)).toBeOneOf([0, []]);
  });

  test('updateReturning returns a count if the rows are too large to send before the commit', async () => {
    await run(insert('jobs', [job('a', { payload: 'x'.repeat(100_000) })]));
    const change = { where: waiting(), limit: 1, set: { state: 'running' } } as const;
    expect(await run(updateReturning('jobs', ['payload'], change))).toBe(1);
  });
}

function testLocks(database: string): void {
  test("a locked row doesn't block reads or duplicate inserts", async () => {
    await add('a');
    const leave = await stayInside((stay) => commit(scene.own, [raise('a')], stay));
    expect([await listIds({ commits: 0 }), await add('a')]).toEqual([['a'], 0]);
    await expect(scene.own.tables.send([raise('a')])).rejects.toMatchObject({
      code: expect.stringMatching(/conflict|deadline-exceeded/),
    });
    expect(await leave()).toBe(true);
  });

  test("inserting a duplicate effect doesn't wait for the original's store transaction", async () => {
    const { holdfast, tables } = scene.own;
    const leave = await stayInside((stay) =>
      holdfast.effect('a', () => 1, { payload: null, store: stay }),
    );
    onTestFinished(async () => void (await leave()));
    const row = await tables.read('effects', tables.keyOf('a'), SOON);
    expect(await tables.send([insert('effects', [row!])])).toEqual([0]);
  });

  test.skipIf(database === 'MongoDB')(
    'a write with a limit skips locked rows (MongoDB waits)',
    async () => {
      await add('a', 'b', 'c');
      const leave = await stayInside((stay) => commit(scene.own, [raise('a')], stay));
      expect([
        await run(take(1)),
        await run(remove('jobs', { where: waiting(), limit: 9 })),
        await run(take(1)),
      ]).toEqual([1, 1, 0]);
      await leave();
    },
  );

  test("an uncommitted enqueue doesn't block other inserts or claims", async () => {
    const jobs = scene.holdfast.defineJob(JOB);
    await jobs.enqueue(undefined, { id: 'known' });
    const leave = await stayInside((stay) =>
      scene.own.client.transact(async (tx) => {
        for (const id of ['known', ...'abcdefghij']) await jobs.enqueue(undefined, { id, tx });
        await stay();
      }),
    );
    onTestFinished(async () => void (await leave()));
    await add(...range(200));
    await run(take(500));
    expect(await listIds()).toEqual([]);
  });

  test("enqueue detects a duplicate that's newer than its transaction's snapshot", async () => {
    const { client, holdfast } = scene.own;
    const jobs = holdfast.defineJob(JOB);
    const starting = (id: string) => async (tx: unknown) => {
      await client.countSales(tx, 'a');
      await jobs.enqueue(undefined, { id });
      expect((await jobs.enqueue(undefined, { id, tx })).created).toBe(false);
    };
    await client.transact(starting('a'));
    await holdfast.withIdempotencyKey('b', starting('b'));
  });

  test.each(['awaits', 'runs a long statement'])(
    'evict aborts a transaction that %s, given any one of its tags',
    async (state) => {
      const holder = await scene.open();
      const tags = [randomUUID(), randomUUID()];
      await add('a');
      for (const tag of tags) {
        const stop = new Stop();
        const ended = commit(holder, [...tags.map(hold), raise('a')], async (tx) => {
          await scene.writing('evicted', holder)(tx);
          await Promise.all([
            state !== 'awaits' && holder.client.sleep(tx, scene.namespace),
            stop.wait(),
          ]);
        }).catch(() => false);
        await stop.reached;
        expect(await scene.own.tables.run([evict(tag), raise('a')], SOON)).toEqual([true, 1]);
        stop.release();
        expect(await ended).toBe(false);
      }
      await scene.expectRows();
    },
  );

  test("evict doesn't abort a later transaction on the same connection", async () => {
    const holder = await scene.open({ poolSize: 1 });
    const [committed, failed] = [randomUUID(), randomUUID()];
    await add('a');
    await commit(holder, [hold(committed), raise('a')], () => {});
    expect(await commit(holder, [hold(failed), raise('missing')], () => {})).toBe(false);
    const leave = await stayInside((stay) => commit(holder, [raise('a')], stay));
    expect([await run(evict(committed)), await run(evict(failed)), await leave()]).toEqual([
      true,
      true,
      true,
    ]);
  });

  test('a row that a frozen process has locked becomes writable after the idle timeout', async () => {
    // The default idle timeout would only make the test slower.
    const frozen = await scene.open({ idleTimeout: '2s' });
    await add('a');
    const leave = await stayInside((stay) =>
      commit(frozen, [hold(randomUUID()), raise('a')], stay).catch(() => false),
    );
    frozen.freeze();
    expect(await run(raise('a'))).toBe(1);
    frozen.thaw();
    expect(await leave()).toBe(false);
  });
}
