/** Type tests, which are checked by the compiler. */
import type Database from 'better-sqlite3';
import type { ClientSession, Db } from 'mongodb';
import type { Connection, Mongoose, mongo } from 'mongoose';
import type pg from 'pg';
import { expectTypeOf, test } from 'vitest';
import { followQueries } from '../follow/index.ts';
import type { EnqueueResult, JobHandle } from '../index.ts';
import type { Holdfast } from './holdfast.ts';
import type { SessionOf } from './mongodb/index.ts';
import { createHoldfast as createMysqlHoldfast, type MysqlClient } from './mysql/index.ts';
import { createHoldfast as createPostgresHoldfast } from './postgres/index.ts';
import type { SqliteHoldfast } from './sqlite/index.ts';

test("the callback's session has the type that the MongoDB client uses", () => {
  expectTypeOf<SessionOf<Db>>().toEqualTypeOf<ClientSession>();
  expectTypeOf<SessionOf<Mongoose>>().toEqualTypeOf<mongo.ClientSession>();
  expectTypeOf<SessionOf<Connection>>().toEqualTypeOf<mongo.ClientSession>();
});

test('the callback of `withLock` with `tx` gets the type of that transaction', () => {
  const join = (holdfast: Holdfast<ClientSession>) =>
    holdfast.withLock('a', (tx, { signal }) =>
      holdfast.withLock('b', (same) => same, { tx, signal }),
    );
  expectTypeOf(join).returns.resolves.toEqualTypeOf<ClientSession>();
});

test('`holdfast.follow` exists only on a PostgreSQL guard that was created with the `follow` option', () => {
  const use = async (pool: pg.Pool, mysql: MysqlClient, isOn: boolean) => {
    // @ts-expect-error: the option is missing
    (await createPostgresHoldfast(pool)).follow;
    // @ts-expect-error: the option may be missing
    (await createPostgresHoldfast(pool, { follow: isOn ? followQueries() : undefined })).follow;
    // @ts-expect-error: the option takes the result of followQueries()
    await createPostgresHoldfast(pool, { follow: true });
    // @ts-expect-error: the option takes the result of followQueries()
    await createPostgresHoldfast(pool, { follow: followQueries });
    // @ts-expect-error: an option is misspelled
    await createPostgresHoldfast(pool, { follow: followQueries(), tll: '5s' });
    // @ts-expect-error: only PostgreSQL has the option
    await createMysqlHoldfast(mysql, { follow: followQueries() });
    const holdfast = await createPostgresHoldfast(pool, {
      follow: followQueries({ strict: true }),
    });
    holdfast.defineJob('a', (_, job) => holdfast.follow(job, () => {}));
    return holdfast.follow('a', () => holdfast.withLock('b', (tx) => tx));
  };
  expectTypeOf(use).returns.resolves.toEqualTypeOf<pg.PoolClient>();
});

test('a callback on SQLite can return anything except a promise', () => {
  const use = (holdfast: SqliteHoldfast<Database.Database>) => {
    // @ts-expect-error: the callback is asynchronous
    void holdfast.withLock('a', async () => {});
    // @ts-expect-error: the callback may return a promise
    void holdfast.withFence('grant', (tx) => tx.open || Promise.resolve());
    // @ts-expect-error: the callback is asynchronous
    void holdfast.withIdempotencyKey('a', async () => 1);
    // @ts-expect-error: the callback is asynchronous
    holdfast.schedule('a', '* * * * *', async () => {});
    // @ts-expect-error: on SQLite, a call can't join a transaction
    void holdfast.withLock('a', (tx) => void holdfast.withLock('b', () => {}, { tx }));
    void holdfast.withLock('a', (tx) => tx.prepare('select 1').get());
    return holdfast.withLock('a', (tx) => (tx.open ? tx.name : undefined));
  };
  expectTypeOf(use).returns.resolves.toEqualTypeOf<string | undefined>();
});

test('a job infers its payload type, and its result type after a JSON round trip', () => {
  const use = (
    holdfast: Holdfast<ClientSession>,
    rows: { at: Date; save(): void }[] & { count: number },
  ) => {
    const imports = holdfast.defineJob('import', async ({ file }: { file: string }, job) =>
      job.complete((tx) => ({ file, rows, ended: tx.hasEnded })),
    );
    // @ts-expect-error: the payload lacks the file
    void imports.enqueue({}, { id: 'a' });
    holdfast.defineJob('nightly', (run) => run.scheduledAt.getTime(), { cron: '0 2 * * *' });
    return imports.enqueueAndWait({ file: 'a.csv' }, { id: 'a' });
  };
  expectTypeOf(use).returns.resolves.toEqualTypeOf<{
    file: string;
    rows: { at: string }[];
    ended: boolean;
  }>();
});

test('a wrong job payload or a misspelled job option is a type error', () => {
  const use = (holdfast: Holdfast<ClientSession>) => {
    const imports = holdfast.defineJob('import', (payload: { file: string }) => payload.file);
    void imports.enqueueMany([{ payload: { file: 'a' } }, { payload: { file: 'b' }, id: 'b' }]);
    // @ts-expect-error: the payload has the wrong type
    void imports.enqueue({ file: 7 });
    // @ts-expect-error: the payload is missing
    void imports.enqueueAndWait();
    // @ts-expect-error: the payload is missing
    void imports.enqueueMany([{ id: 'a' }]);
    // @ts-expect-error: the option is misspelled
    void imports.enqueue({ file: 'a' }, { orderKey: 'a' });
    // @ts-expect-error: the option is misspelled
    holdfast.defineJob('a', () => {}, { retrys: 1 });
    // @ts-expect-error: options need a handler
    holdfast.defineJob('a', undefined, { retries: 1 });
    const plain = holdfast.defineJob('plain', (_, job) => job.id);
    void plain.enqueue();
    void plain.enqueueMany([{ id: 'a' }]);
    // @ts-expect-error: this job has no payload
    void plain.enqueue({ id: 'a' });
    return holdfast.defineJob('producer');
  };
  expectTypeOf(use).returns.toEqualTypeOf<JobHandle<ClientSession>>();
});

test('a checkpoint has the widened type of initialCheckpoint', () => {
  const use = (holdfast: Holdfast<ClientSession>) => {
    holdfast.defineJob('none', (_, job) => {
      expectTypeOf(job.checkpoint).toEqualTypeOf<undefined>();
      // @ts-expect-error: the job has no initialCheckpoint
      void job.saveCheckpoint(1);
      // @ts-expect-error: the job has no initialCheckpoint
      void job.saveCheckpoint(undefined);
    });
    holdfast.defineJob(
      'nightly',
      (run, job) => {
        expectTypeOf(run.scheduledAt).toEqualTypeOf<Date>();
        expectTypeOf(job.checkpoint).toEqualTypeOf<number>();
        // @ts-expect-error: the checkpoint has the wrong type
        void job.saveCheckpoint('1');
      },
      { cron: '0 2 * * *', initialCheckpoint: 0 },
    );
    holdfast.defineJob('cursor', (_, job) => job.saveCheckpoint(job.checkpoint ?? 'next'), {
      initialCheckpoint: null as string | null,
    });
    const imports = holdfast.defineJob(
      'import',
      async (_: string, job) => {
        expectTypeOf(job.checkpoint).toEqualTypeOf<{ page: number }>();
        await job.saveCheckpoint({ page: 1 });
        // @ts-expect-error: the checkpoint has the wrong type
        await job.saveCheckpoint(1);
      },
      { initialCheckpoint: { page: 0 } },
    );
    return imports.get('a').then((job) => job?.checkpoint);
  };
  expectTypeOf(use).returns.resolves.toEqualTypeOf<{ page: number } | undefined>();
});

test('an effect infers its payload, response, and result types', () => {
  const use = (holdfast: Holdfast<ClientSession>) => {
    const call = async () => ({ at: new Date() });
    expectTypeOf(holdfast.effect('a', call)).resolves.toEqualTypeOf<{ at: string }>();
    void holdfast.effect('a', call, { payload: null, store: () => {}, lock: 'a' });
    // @ts-expect-error: store requires a payload
    void holdfast.effect('a', call, { store: () => {} });
    // @ts-expect-error: a lock only covers store
    void holdfast.effect('a', call, { payload: 5, lock: 'a' });
    // @ts-expect-error: the option is misspelled
    void holdfast.effect('a', call, { idempotentfor: '23h' });
    // @ts-expect-error: the function is the second argument
    void holdfast.effect('a', { call });
    return holdfast.effect(
      'a',
      async ({ payload, idempotencyKey }) => payload.cents + idempotencyKey,
      {
        payload: { cents: 5 },
        store: (tx, response, payload) => ({ ended: tx.hasEnded, response, ...payload }),
      },
    );
  };
  expectTypeOf(use).returns.resolves.toEqualTypeOf<{
    ended: boolean;
    response: string;
    cents: number;
  }>();
});

test('on SQLite, an enqueue within a transaction is synchronous', () => {
  const use = (holdfast: SqliteHoldfast<Database.Database>) =>
    holdfast.withIdempotencyKey('a', (tx) =>
      holdfast.defineJob('import').enqueue(undefined, { id: 'a', tx }),
    );
  expectTypeOf(use).returns.resolves.toEqualTypeOf<{
    readonly id: string;
    readonly created: boolean;
  }>();
});

test('delays and ordering keys are accepted wherever a job is enqueued', () => {
  const use = (holdfast: Holdfast<ClientSession>, tx: ClientSession) => {
    const reminders = holdfast.defineJob(
      'remind',
      (_: number, job) => job.orderingKey ?? job.snooze('1m'),
      {
        coalesce: true,
      },
    );
    void reminders.enqueue(1, { id: 'a', tx, delay: '24h', orderingKey: 'ada' });
    void reminders.enqueueMany(
      [
        { id: 'a', payload: 1, runAt: new Date() },
        { id: 'b', payload: 2 },
      ],
      { tx },
    );
    expectTypeOf(reminders.cancel({ orderingKey: 'ada' })).resolves.toEqualTypeOf<number>();
    // @ts-expect-error: runAt takes a Date
    void reminders.enqueue(1, { id: 'a', runAt: '24h' });
    // @ts-expect-error: delay takes a duration
    void reminders.enqueue(1, { id: 'a', delay: new Date() });
    // @ts-expect-error: an ordering key is a string
    void reminders.enqueueAndWait(1, { id: 'a', orderingKey: 7 });
    // @ts-expect-error: each entry has its own options
    void reminders.enqueueMany([{ id: 'a', payload: 1 }], { delay: '24h' });
    // @ts-expect-error: cancel needs a key
    void reminders.cancel({});
    // @ts-expect-error: cancel can't join a transaction
    void reminders.cancel({ orderingKey: 'ada', tx });
    // @ts-expect-error: scheduled runs have no key to coalesce on
    holdfast.defineJob('nightly', () => {}, { cron: '0 2 * * *', coalesce: true });
    return reminders.enqueueAndWait(1, { id: 'a', delay: 500, waitTimeout: '1m' });
  };
  expectTypeOf(use).returns.resolves.toEqualTypeOf<string>();
});

test('on SQLite, a delayed enqueue within a transaction is synchronous too', () => {
  const use = (holdfast: SqliteHoldfast<Database.Database>, tx: Database.Database) =>
    holdfast
      .defineJob('remind')
      .enqueue(undefined, { id: 'a', tx, delay: '24h', orderingKey: 'ada' });
  expectTypeOf(use).returns.toEqualTypeOf<EnqueueResult>();
});
