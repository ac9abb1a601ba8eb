/**
 * Tests MySQL-specific behavior of the job tables. Unusual connection settings are covered in
 * `marks.slow.test.ts`.
 */
import { randomUUID } from 'node:crypto';
import { describe, expect, it, onTestFinished } from 'vitest';
import { MYSQL_ORMS } from '#support/orms/mysql-clients.ts';
import {
  admin,
  clients,
  customers,
  guardPool,
  lacking,
  select,
  server,
  useShop,
} from '#support/orms/mysql-shop.ts';
import { eventually } from '#support/waiting.ts';
import { evict, put, type Statement } from '../../jobs/store/statements.ts';
import { chooseDriver } from './clients/index.ts';
import { createAdapter, openServer } from './holdfast.ts';
import { createHoldfast } from './index.ts';
import { lockNameSql } from './sql.ts';

useShop();

const renew = (holder: string) =>
  put('workers', {
    key: randomUUID(),
    namespace: '',
    holder,
    names: '[]',
    expires_at: Date.UTC(2400, 0),
  });
const findWorkers = (holder: string) =>
  select(`select 1 from holdfast_workers where holder = '${holder}'`);

describe.skipIf(lacking).each(clients)('the store of %s', (name) => {
  async function open() {
    const orm = await MYSQL_ORMS[name]!(server.userUrl, 3);
    onTestFinished(async () => void (await orm.close()));
    const holdfast = await createHoldfast(orm.client, { poolSize: 3 });
    onTestFinished(() => holdfast.close());
    const store = createAdapter(await openServer(await chooseDriver(orm.client)), 3).store!;
    const run = (statement: Statement) => store.borrow((send) => send([statement]));
    return { orm, holdfast, store, run };
  }

  it('has a dedicated connection for renewals, and commits each renewal', async () => {
    const { store } = await open();
    const closing = new AbortController();
    onTestFinished(() => closing.abort());
    const run = (await store.connect!(closing.signal))!;
    for (const count of [1, 2]) {
      await run([renew(name)]);
      expect(await findWorkers(name)).toHaveLength(count);
    }
  });

  it("reports when it isn't allowed to evict another user's connection", async () => {
    const { run } = await open();
    const tag = randomUUID();
    expect(await run(evict(tag))).toEqual([true]);
    await admin.query(`do get_lock(${lockNameSql(tag)}, 0)`);
    expect(await run(evict(tag))).toEqual([false]);
  });

  it('is unavailable while the server is read-only', async () => {
    const { holdfast, run } = await open();
    await admin.query('set global read_only = 1');
    const error = await run(renew('')).catch((thrown) => thrown);
    await admin.query('set global read_only = 0');
    expect(error).toMatchObject({ code: 'unavailable' });
    expect(await holdfast.effect(name, () => 1)).toBe(1);
  });

  it('tells concurrent enqueues in one transaction whether each of them created a job', async () => {
    const { orm, holdfast } = await open();
    const jobs = holdfast.defineJob(name);
    await jobs.enqueue(undefined, { id: 'known' });
    const startAll = async (tx: unknown) => {
      const starts = [randomUUID(), 'known', randomUUID()].map((id) =>
        jobs.enqueue(undefined, { id, tx }),
      );
      expect((await Promise.all(starts)).map(({ created }) => created)).toEqual([
        true,
        false,
        true,
      ]);
    };
    await orm.transact(startAll);
    await holdfast.withIdempotencyKey(
      name,
      async (tx) => void (await (orm.nest ? orm.nest(tx, startAll) : startAll(tx))),
    );
  });
});

describe.skipIf(lacking)('the store', () => {
  it('neither joins nor commits a transaction that was left open in the pool', async () => {
    for (const begin of ['begin', 'set autocommit = 0']) {
      const { holdfast, pool } = await guardPool({ connectionLimit: 1 });
      await pool.query(begin);
      await pool.query("insert into sales (customer) values ('left')");
      await holdfast.defineJob('left').enqueue(undefined, { id: begin });
      expect(await select(`select 1 from holdfast_jobs where id = '${begin}'`)).toHaveLength(1);
      expect(await customers()).toEqual([]);
    }
  });

  it("rejects a `tx` connection that isn't in a transaction", async () => {
    const { holdfast, pool } = await guardPool();
    await expect(
      holdfast.defineJob('a').enqueue(undefined, { id: 'a', tx: await pool.getConnection() }),
    ).rejects.toMatchObject({ code: 'invalid-argument' });
  });
});

describe.skipIf(lacking)('ordering keys', () => {
  /** Much shorter than the 50 seconds that the application's transactions wait for a lock. */
  const SOON = { waitTimeout: '20s' } as const;

  async function open() {
    const { holdfast, pool } = await guardPool();
    const tx = await pool.getConnection();
    onTestFinished(() => tx.destroy());
    await tx.query('set transaction isolation level repeatable read');
    await tx.query('begin');
    return { holdfast, tx, name: randomUUID() };
  }

  it("a duplicate enqueue in an open transaction doesn't block other keys", async () => {
    const { holdfast, tx, name } = await open();
    const producer = holdfast.defineJob(name);
    await tx.query('select * from sales');
    // The transaction's snapshot doesn't have this job, so its insert runs into the row and locks it.
    await producer.enqueue(undefined, { id: 'known', orderingKey: 'known' });
    expect(
      (await producer.enqueue(undefined, { id: 'known', tx, orderingKey: 'known' })).created,
    ).toBe(false);
    await producer.enqueue(undefined, { id: 'open', tx, orderingKey: '0' });
    const jobs = holdfast.defineJob(name, () => {});
    const ids = Array.from({ length: 12 }, (_, at) => at);
    await Promise.all(
      ids.map((at) =>
        jobs.enqueueAndWait(undefined, { id: `${at}`, ...SOON, orderingKey: `${at % 6}` }),
      ),
    );
    await tx.query('commit');
    await Promise.all([
      jobs.enqueueAndWait(undefined, { id: 'known' }),
      jobs.enqueueAndWait(undefined, { id: 'open' }),
    ]);
  });

  it("an enqueue that's waiting for an uncommitted duplicate doesn't block unrelated enqueues", async () => {
    const { holdfast, tx, name } = await open();
    const jobs = holdfast.defineJob(name);
    await jobs.enqueue(undefined, { id: 'a', tx, orderingKey: 'a' });
    const duplicate = holdfast.withIdempotencyKey(name, (own) =>
      jobs.enqueue(undefined, { id: 'a', tx: own, orderingKey: 'a' }),
    );
    const isWaiting = async () =>
      Number((await select("show global status like 'Innodb_row_lock_current_waits'"))[0]!.Value) >
      0;
    await eventually(isWaiting, 'the duplicate to wait');
    expect((await jobs.enqueue(undefined, { id: 'b', ...SOON, orderingKey: 'b' })).created).toBe(
      true,
    );
    await tx.query('commit');
    expect((await duplicate).created).toBe(false);
  });

  it("a job that's still inside `job.complete` doesn't block the adjacent ordering key in the index", async () => {
    const { holdfast, tx, name } = await open();
    // InnoDB only checks a neighbor if the key's previous index entry is still there. This snapshot keeps it from being purged.
    await tx.query('select * from sales');
    const [entered, resume] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const stay = () => {
      entered.resolve();
      return resume.promise;
    };
    const jobs = holdfast.defineJob(name, (_, job) => job.id === 'slow' && job.complete(stay));
    const runOn = (orderingKey: string) =>
      jobs.enqueueAndWait(undefined, { id: randomUUID(), ...SOON, orderingKey });
    await Promise.all([runOn('a'), runOn('b')]);
    const keys = await select(
      `select ordering_key from holdfast_jobs where name = '${name}' order by ordering_hash`,
    );
    const [lower, higher] = keys.map((row) => String(row.ordering_key));
    await jobs.enqueue(undefined, { id: 'slow', orderingKey: higher });
    await entered.promise;
    await runOn(lower!).finally(resume.resolve);
  });
});
