/**
 * Tests the guard on a real MongoDB server, especially how a successor aborts an older holder's
 * transaction.
 */

import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import type { Socket } from 'node:net';
import { setTimeout as pause } from 'node:timers/promises';
import { Admin, ClientSession, MongoClient, type MongoClientOptions } from 'mongodb';
import {
  afterAll,
  afterEach,
  beforeAll,
  beforeEach,
  describe,
  expect,
  onTestFinished,
  test,
  vi,
} from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { type Mongo, startMongo } from '#support/servers/mongodb.ts';
import { held } from '#support/stores/cases.ts';
import { eventually } from '#support/waiting.ts';
import { openMemoryBackend, openTestBackend } from '../../backend/memory.ts';
import { ManualClock } from '../../base/clock.ts';
import { connect, type LockClient } from '../../index.ts';
import { createHoldfast } from './index.ts';

/** Much shorter than the one minute after which MongoDB aborts a transaction by itself. */
const SOON = { waitTimeout: '10s' } as const;
const BEYOND_GRACE = { waitTimeout: '2s' } as const;
const ENDLESS = { $where: 'sleep(50000) || true' };
const nothing = (): void => {};

let server: Mongo;
let root: MongoClient;
let locks: LockClient;

/** Opens a guard with its own client, like a separate process would. */
async function open(options: object = {}, settings: MongoClientOptions = {}) {
  const client = new MongoClient(server.url, { monitorCommands: true, ...settings });
  onTestFinished(() => client.close());
  const holdfast = await createHoldfast(client.db(), { locks, ...options });
  onTestFinished(() => holdfast.close());
  const commands: string[] = [];
  client.on('commandStarted', ({ commandName }) => commands.push(commandName));
  const counters = client.db().collection<{ count: number }>('counters');
  const add = async (session: ClientSession, count = 1): Promise<void> =>
    void (await counters.updateOne({}, { $inc: { count } }, { session }));
  /**
   * Starts a call whose callback adds 100 and then waits. The returned function resumes it and
   * reports whether it committed.
   */
  const stall = async (
    call: (work: (session: ClientSession) => Promise<void>) => Promise<unknown>,
  ) => {
    const [reached, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    onTestFinished(() => resumed.resolve());
    const ended = call((session) =>
      add(session, 100)
        .then(reached.resolve)
        .then(() => resumed.promise),
    );
    await Promise.race([reached.promise, ended]);
    return () => {
      resumed.resolve();
      return ended.then(
        () => 'committed',
        () => 'failed',
      );
    };
  };
  const inOwnTransaction = (work: (session: ClientSession) => Promise<unknown>) =>
    client.withSession(async (session) => {
      session.startTransaction();
      await work(session);
      await session.commitTransaction();
    });
  return {
    client,
    holdfast,
    commands,
    counters,
    stall,
    inOwnTransaction,
    add: (session: ClientSession) => add(session),
  };
}

async function readCount(): Promise<number> {
  return (await root.db().collection('counters').findOne())?.count;
}

async function waitForSlowOperation(): Promise<void> {
  const command = { currentOp: 1, 'command.filter': { $exists: true }, ns: 'test.counters' };
  await eventually(
    async () => (await root.db('admin').command(command)).inprog.length > 0,
    'the operation',
  );
}

function failNext(command: string, data: object): Promise<unknown> {
  return root.db('admin').command({
    configureFailPoint: 'failCommand',
    mode: { times: 1 },
    data: { failCommands: [command], ...data },
  });
}

describe.skipIf(!installed('mongod'))(
  'MongoDB with only the readWrite role',
  { timeout: 45_000 },
  () => {
    beforeAll(async () => {
      server = await startMongo({ hasLogin: true });
      root = new MongoClient(server.rootUrl);
    }, 90_000);
    afterAll(async () => {
      await root?.close();
      await server?.stop();
    });
    beforeEach(async () => {
      await root.db('admin').command({ killAllSessions: [{ user: 'app', db: 'test' }] });
      for (const collection of await root.db().collections()) await collection.deleteMany();
      await root.db().collection('counters').insertOne({ count: 0 });
      locks = await connect(openMemoryBackend());
      onTestFinished(() => locks.close());
    });
    afterEach(() => void vi.restoreAllMocks());

    test('a conflict between concurrent inserts into a missing collection tells you to create it first', async () => {
      const { holdfast, client } = await open();
      const bookInParallel = async (name: string) => {
        const sales = client.db().collection(name);
        const [first, second] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
        const book = (seat: number, own: typeof first, other: typeof first) =>
          holdfast.withLock(`seats/${seat}`, async (session) => {
            await sales.insertOne({ seat }, { session }).finally(own.resolve);
            await other.promise;
          });
        const outcomes = await Promise.allSettled([book(1, first, second), book(2, second, first)]);
        return outcomes.flatMap((outcome) => (outcome.status === 'rejected' ? outcome.reason : []));
      };
      expect(await bookInParallel('missing')).toMatchObject([
        { code: 'conflict', message: expect.stringContaining('Create your collections') },
      ]);
      await client.db().collection('prepared').createIndex({ seat: 1 });
      expect(await bookInParallel('prepared')).toEqual([]);
    });

    test.each<[string, MongoClientOptions]>([
      ['default settings', {}],
      ['a pool of one', { maxPoolSize: 1 }],
      ['the strict API', { serverApi: { version: '1', strict: true } }],
      [
        'weak concerns',
        { w: 0, readPreference: 'secondary', readConcernLevel: 'available', retryWrites: false },
      ],
      ['other types of results', { promoteValues: false, promoteBuffers: true }],
    ])(
      "a successor aborts an older holder's transaction between operations, with %s",
      async (_, settings) => {
        const [old, next] = [await open({}, settings), await open({}, settings)];
        const resume = await old.stall((work) => old.holdfast.withFence(held(1), work));
        await next.holdfast.withFence(held(2), next.add, SOON);
        expect([await resume(), await readCount()]).toEqual(['failed', 1]);
      },
    );

    test("a successor aborts an older holder's transaction in the middle of an operation", async () => {
      const [old, next] = [await open(), await open()];
      const ended = old.holdfast
        .withFence(held(1), (session) => old.counters.findOne(ENDLESS, { session }))
        .catch((error) => error);
      await waitForSlowOperation();
      await next.holdfast.withFence(held(2), next.add, SOON);
      expect(await ended).toMatchObject({ name: 'HoldfastError', outcome: 'rejected' });
    });

    test('a successor aborts a transaction that took the lock with `withLock(name, fn, { tx })`', async () => {
      const [old, next] = [await open(), await open()];
      const resume = await old.stall((work) =>
        old.holdfast.withLock('a', (tx) => old.holdfast.withLock('b', work, { tx })),
      );
      await next.holdfast.withFence(held(Number.MAX_SAFE_INTEGER, 'b'), next.add, SOON);
      expect([await resume(), await readCount()]).toEqual(['failed', 1]);
    });

    test("`withLock` with `tx` aborts an older holder's transaction without rolling back `tx`", async () => {
      const [old, next] = [await open(), await open()];
      const resume = await old.stall((work) => old.holdfast.withFence(held(1, 'b'), work));
      const work = vi.fn((tx: ClientSession) => next.holdfast.withLock('b', next.add, { tx }));
      await next.holdfast.withLock('a', work, SOON);
      expect([await resume(), await readCount(), work.mock.calls.length]).toEqual(['failed', 1, 1]);
    });

    test("`fence` aborts an older holder when both use the application's own transactions", async () => {
      const { holdfast, stall, add, inOwnTransaction } = await open();
      const fenced = (token: number, work: typeof add) =>
        inOwnTransaction((tx) => holdfast.fence(held(token), { tx }).then(() => work(tx)));
      const resume = await stall((work) => fenced(1, work));
      await fenced(2, add);
      expect([await resume(), await readCount()]).toEqual(['failed', 1]);
    });

    test.each(['one lock', 'several locks', 'its own transaction'])(
      "a successor with %s aborts an older holder that made the database's first `fence` call",
      async (way) => {
        const [old, next] = [await open(), await open()];
        const fenced = async ({ holdfast, inOwnTransaction }: typeof old, work: typeof old.add) => {
          const grant = await locks.withLock('b', String);
          await inOwnTransaction((tx) =>
            holdfast.fence(grant, { tx, lock: 'b' }).then(() => work(tx)),
          );
        };
        const resume = await old.stall((work) => fenced(old, work));
        const names = way === 'one lock' ? ['b'] : ['a', 'b'];
        if (way === 'its own transaction') await fenced(next, next.add);
        else await next.holdfast.withLock(names, (tx) => next.add(tx), SOON);
        expect([await resume(), await readCount()]).toEqual(['failed', 1]);
      },
    );

    test('updates `holdfast_sessions` without retryable writes, which could conflict with the next commit', async () => {
      const { holdfast, client } = await open();
      const numbers: unknown[] = [];
      client.on('commandStarted', ({ command }) => {
        if (command.update === 'holdfast_sessions') numbers.push(command.txnNumber);
      });
      await holdfast.withFence(held(5), nothing);
      expect(new Set(numbers)).toEqual(new Set([undefined]));
    });

    test("a holder's transaction isn't aborted by an equal token, an older token, or another lock's token", async () => {
      const [holder, other] = [await open(), await open()];
      const resume = await holder.stall((work) => holder.holdfast.withFence(held(5), work));
      await Promise.all(
        [held(5), held(4), held(6, 'b')].map((grant) =>
          expect(other.holdfast.withFence(grant, other.add, BEYOND_GRACE)).rejects.toThrow(),
        ),
      );
      expect([await resume(), await readCount()]).toEqual(['committed', 100]);
    });

    test("a holder's transaction isn't aborted by a newer token from another backend", async () => {
      const holder = await open();
      const resume = await holder.stall((work) => holder.holdfast.withLock('a', work));
      // Only a test backend is exempt from the check of the pinned backend ID.
      await using foreign = await connect(openTestBackend());
      const other = await open({ locks: foreign });
      for (let count = 0; count < 5; count++) await foreign.withLock('a', nothing);
      await expect(other.holdfast.withLock('a', nothing, BEYOND_GRACE)).rejects.toThrow();
      expect(await resume()).toBe('committed');
    });

    test("a stale grant can't abort another transaction, even one with an older token", async () => {
      const { holdfast, stall, inOwnTransaction } = await open();
      await holdfast.withFence(held(9), nothing);
      const resume = await stall((work) =>
        inOwnTransaction((tx) => holdfast.fence(held(1), { tx }).catch(() => work(tx))),
      );
      await expect(holdfast.withFence(held(2), nothing, BEYOND_GRACE)).rejects.toThrow();
      expect([await resume(), await readCount()]).toEqual(['committed', 100]);
    });

    test.each(['idle', 'busy'])(
      "a successor's delayed abort spares a new transaction that reuses the old holder's session and is %s",
      async (state) => {
        const [old, next] = [await open(), await open()];
        let id: unknown;
        const resume = await old.stall((work) =>
          old.holdfast.withFence(held(1), (session) => {
            id = session.id;
            return work(session);
          }),
        );
        const [paused, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
        const { command } = Admin.prototype;
        vi.spyOn(Admin.prototype, 'command').mockImplementation(async function (
          this: Admin,
          ...args
        ) {
          paused.resolve();
          await resumed.promise;
          return await command.apply(this, args);
        });
        const entered = next.holdfast.withFence(held(2), nothing, SOON);
        await Promise.race([paused.promise, entered]);
        expect(await resume()).toBe('committed');
        const session = Array.from({ length: 5 }, () => old.client.startSession()).find(
          (reused) => reused.id === id,
        )!;
        session.startTransaction();
        await old.add(session);
        const reading =
          state === 'busy' && old.counters.findOne({ $where: 'sleep(2000) || true' }, { session });
        if (reading) await waitForSlowOperation();
        resumed.resolve();
        await Promise.all([entered, reading]);
        await session.commitTransaction();
        expect(next.commands).toContain('abortTransaction');
        expect(await readCount()).toBe(101);
      },
    );

    test('a frozen `withIdempotencyKey` transaction is aborted after `idleTimeout` by any call that it blocks', async () => {
      // The timers of this guard never fire, as in a frozen process.
      const [frozen, next] = [
        await open({ clock: new ManualClock(), idleTimeout: '1s' }),
        await open(),
      ];
      await frozen.stall((work) => frozen.holdfast.withIdempotencyKey('a', work));
      await next.holdfast.withIdempotencyKey('a', next.add, SOON);
      await frozen.stall((work) => frozen.holdfast.withIdempotencyKey('b', work));
      await next.holdfast.withLock('c', next.add, { ...SOON, retryTransaction: true });
      expect(await readCount()).toBe(2);
    });

    test('a slow callback in a healthy process can run longer than the idle timeout', async () => {
      const [slow, next] = [await open({ idleTimeout: '2s' }), await open()];
      const resume = await slow.stall((work) => slow.holdfast.withIdempotencyKey('a', work));
      await expect(
        next.holdfast.withIdempotencyKey('a', next.add, { waitTimeout: '4s' }),
      ).rejects.toThrow();
      expect([await resume(), await readCount()]).toEqual(['committed', 100]);
    });

    test('`withLock` sends only a few commands, even for 1,000 locks', async () => {
      const { holdfast, commands } = await open({ idleTimeout: '1h' });
      for (let index = 0; index < 30; index++) await holdfast.withLock(`${index}`, nothing);
      const sessions = root.db().collection('holdfast_sessions');
      expect(await sessions.countDocuments()).toBeLessThan(5);
      expect(await sessions.indexes()).toContainEqual(
        expect.objectContaining({ expireAfterSeconds: 3_600 }),
      );
      commands.length = 0;
      await holdfast.withLock('0', nothing);
      expect(commands.splice(0)).toEqual(['update', 'findAndModify', 'commitTransaction']);
      await holdfast.withLock(
        Array.from({ length: 1_000 }, (_, index) => `${index}`),
        nothing,
      );
      expect(commands.length).toBeLessThanOrEqual(6);
    });

    test('30 simultaneous effects that share a counter are all stored', async () => {
      const { holdfast, add } = await open();
      const store = (session: ClientSession) => add(session).then(() => pause(20));
      const results = await Promise.allSettled(
        Array.from({ length: 30 }, (_, index) =>
          holdfast.effect(`${index}`, nothing, { payload: null, store }),
        ),
      );
      expect(results.filter(({ status }) => status === 'rejected').length).toBe(0);
      expect(await readCount()).toBe(30);
    });

    test.each([
      [30, 'by default', {}, {}],
      [8, 'in a pool of ten', {}, { maxPoolSize: 10 }],
      [38, 'with a poolSize of 40', { poolSize: 40 }, {}],
    ])('runs %i transactions at once %s', async (expected, _, options, settings) => {
      const { holdfast } = await open(options, settings);
      const resumed = Promise.withResolvers<void>();
      onTestFinished(() => resumed.resolve());
      let started = 0;
      const calls = Array.from({ length: 50 }, (_, at) =>
        holdfast.withIdempotencyKey(`${expected}/${at}`, async () => {
          started++;
          await resumed.promise;
        }),
      );
      await eventually(() => started >= expected, 'the first transactions');
      await pause(500);
      const startedAtOnce = started;
      resumed.resolve();
      await Promise.all(calls);
      expect(startedAtOnce).toBe(expected);
    });

    test('a scheduled run is retried if the network fails while its operation waits for a connection', async () => {
      const { holdfast, counters, add } = await open({}, { maxPoolSize: 1 });
      let runs = 0;
      const work = async (session: ClientSession): Promise<void> => {
        if (++runs > 1) return await add(session);
        await failNext('distinct', {
          blockConnection: true,
          blockTimeMS: 500,
          closeConnection: true,
        });
        await Promise.all([
          counters.distinct('count').catch(nothing),
          pause(100, session).then(add),
        ]);
      };
      await holdfast.schedule('blip', '0 0 1 1 *', work).triggerAndWait({ extra: true });
      expect(await readCount()).toBe(1);
    });

    test('a job is retried if its connection closes just as its transaction sends a command', async () => {
      const sockets: Socket[] = [];
      const collect = (message: unknown) => sockets.push(Object(message).socket);
      subscribe('net.client.socket', collect);
      onTestFinished(() => void unsubscribe('net.client.socket', collect));
      const { holdfast, add } = await open();
      let runs = 0;
      const job = holdfast.defineJob('a', (_, { complete }) =>
        complete((session) => {
          if (++runs === 1) for (const socket of sockets) socket.destroy();
          return add(session);
        }),
      );
      await job.enqueueAndWait(undefined, { id: 'a', waitTimeout: '20s' });
      expect([runs, await readCount()]).toEqual([2, 1]);
    });

    test('a transaction that expires in the middle of an operation is reported as rolled back', async () => {
      const { holdfast, counters } = await open();
      // Lower the server's transaction time limit, or this test would take more than a minute.
      const setLimit = async (seconds: number) =>
        void (await root
          .db('admin')
          .command({ setParameter: 1, transactionLifetimeLimitSeconds: seconds }));
      await setLimit(2);
      onTestFinished(() => setLimit(60));
      await expect(
        holdfast.withFence(held(1), (session) => counters.findOne(ENDLESS, { session })),
      ).rejects.toMatchObject({ code: 'unavailable', outcome: 'rejected' });
    });

    test.each([
      ['findAndModify', { errorCode: 290 }],
      ['findAndModify', { closeConnection: true }],
      ['commitTransaction', { errorCode: 251 }],
    ])('`fence` retries its %s command after the failure %j', async (command, fault) => {
      await failNext(command, fault);
      const { holdfast } = await open();
      await failNext(command, fault);
      await holdfast.fence(held(2));
      await expect(holdfast.withFence(held(1), nothing)).rejects.toMatchObject({
        code: 'stale-token',
      });
    });

    test.each<[string, MongoClientOptions]>([
      ['weak concerns', { w: 0, readPreference: 'secondary', readConcernLevel: 'available' }],
      ['other types of results', { promoteValues: false, promoteBuffers: true }],
      ['the strict API', { serverApi: { version: '1', strict: true } }],
    ])(
      'jobs use majority read and write concerns, even if the client is configured with %s',
      async (_, settings) => {
        const { holdfast, client, add } = await open({}, settings);
        const concerns = new Set<string>();
        client.on('commandStarted', ({ command, commandName }) => {
          const { autocommit, readConcern, writeConcern, maxTimeMS } = command;
          if (autocommit === false || !/jobs|effects/.test(command[commandName])) return;
          concerns.add(JSON.stringify(writeConcern ? { ...writeConcern, maxTimeMS } : readConcern));
        });
        const jobs = holdfast.defineJob('a', (_, job) =>
          job.effect('a', nothing, { payload: null, store: add }),
        );
        await jobs.enqueue(undefined, { id: 'a' });
        await jobs.enqueueAndWait(undefined, { id: 'a' });
        expect([...concerns].sort()).toEqual([
          '{"level":"majority"}',
          // This is the worker's poll. Like a majority read, a snapshot only contains writes that a
          // majority has.
          '{"level":"snapshot"}',
          '{"w":"majority","j":true,"maxTimeMS":1000}',
        ]);
        await jobs.enqueueAndWait(undefined, { id: 'b', orderingKey: 'k', delay: 1 });
        expect(await root.db().collection('holdfast_jobs').findOne()).toMatchObject({
          state: 'completed',
          due_at: expect.any(Date),
        });
        expect(await readCount()).toBe(1);
      },
    );

    test.each(['counters', 'holdfast_idempotency_keys'])(
      'withIdempotencyKey retries if its transaction expires during a write to %s',
      async (name) => {
        const { holdfast, add } = await open();
        await failNext('update', { errorCode: 290, namespace: `test.${name}` });
        await holdfast.withIdempotencyKey('a', add, SOON);
        expect(await readCount()).toBe(1);
      },
    );

    test("a restricted user gets errors that explain why it can't create indexes or cancel another user's job", async () => {
      const actions = ['find', 'insert', 'update', 'remove', 'listIndexes'];
      await root.db().command({
        createRole: 'rows',
        privileges: [{ resource: { db: 'test', collection: '' }, actions }],
        roles: [],
      });
      await root.db().command({ createUser: 'web', pwd: 'web', roles: ['rows'] });
      await root.db().collection('holdfast_jobs').drop();
      const openWeb = () => open({}, { auth: { username: 'web', password: 'web' } });
      const { code, message } = await openWeb().catch((error) => error);
      expect(code).toBe('permission-denied');
      for (const [, command] of message.matchAll(/runCommand\((.*?)\)/g))
        await root.db().command(JSON.parse(command));
      const [web, worker] = [await openWeb(), await open()];
      const resume = await worker.stall((work) =>
        worker.holdfast
          .defineJob('a', (_, job) => job.complete(work))
          .enqueueAndWait(undefined, { id: 'a' }),
      );
      await expect(web.holdfast.jobs.cancel('a', 'a', { waitTimeout: '5s' })).rejects.toThrow(
        "isn't allowed to terminate",
      );
      await resume();
    });

    test("rejects a driver whose transaction numbers the guard can't predict", async () => {
      const { startTransaction } = ClientSession.prototype;
      vi.spyOn(ClientSession.prototype, 'startTransaction').mockImplementation(function (
        this: ClientSession,
        options,
      ) {
        startTransaction.call(this, options);
        queueMicrotask(() => this.incrementTransactionNumber());
      });
      await expect(open()).rejects.toMatchObject({
        code: 'unsupported',
        message: expect.stringContaining("can't abort"),
      });
    });
  },
);
