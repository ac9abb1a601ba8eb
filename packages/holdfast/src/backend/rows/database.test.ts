/** Tests the rules for reading, retrying, and tidying on a store in memory, where a test controls every request. */
import { describe, expect, onTestFinished, test } from 'vitest';
import { turn } from '#support/waiting.ts';
import { type Clock, ManualClock } from '../../base/clock.ts';
import { systemClock, systemRandom } from '../../base/node/system.ts';
import { compareText } from '../../base/text.ts';
import { connect, type LockClientOptions } from '../../client/client.ts';
import { backendSuite } from '../../testing/backend/suite.ts';
import type { Backend, Operation, SessionRequest } from '../contract.ts';
import { openRows } from './open.ts';
import { type Commit, DUE_MAX, type Row, type RowStore, WAITERS_MAX } from './store.ts';

const TTL_MS = 10_000;
const SESSION: SessionRequest = {
  ttlMs: TTL_MS,
  life: 'ttl',
  by: { holder: 'test', host: 'here', pid: 1 },
  namespace: '',
};

/** The database, which all of a test's processes share. */
class Table {
  rows = new Map<string, Row & { readonly dueMs: number | undefined }>();
  server = 'primary';
  readonly clock: Clock;

  constructor(clock: Clock) {
    this.clock = clock;
  }

  readonly read: RowStore['read'] = async ({ keys, range }) => {
    const nowMs = this.clock.wall();
    const isListed = (key: string) =>
      key.startsWith(range!.prefix) && compareText(key, range!.after) > 0;
    const listed = range
      ? [...this.rows.keys()].filter(isListed).sort(compareText).slice(0, range.limit)
      : [];
    const due = [...this.rows]
      .filter(([, { dueMs = Infinity }]) => dueMs <= nowMs)
      .sort(([, a], [, b]) => a.dueMs! - b.dueMs!)
      .slice(0, DUE_MAX);
    const found = [...keys, ...listed].filter((key) => this.rows.has(key));
    const rows = new Map(found.map((key) => [key, this.rows.get(key)!]));
    return {
      nowMs,
      server: this.server,
      isFull: false,
      rows,
      listed,
      due: due.map(([key]) => key),
    };
  };

  swap({ swaps, version, server }: Commit): boolean {
    const isCurrent = swaps.every(({ key, expected }) => this.rows.get(key)?.version === expected);
    if (!isCurrent || server !== this.server) return false;
    for (const { key, value, dueMs } of swaps) {
      if (value === null) this.rows.delete(key);
      else if (value !== undefined) this.rows.set(key, { version, value, dueMs });
    }
    return true;
  }
}

/** One process's connection to the table. */
class Connection implements RowStore {
  readonly properties = { name: 'rows', allowsPermanentRecords: true, waitersMax: WAITERS_MAX };
  readonly counters = 256;
  readonly requests: ('read' | 'swap')[] = [];
  isOpen = false;
  /** Runs before each swap reaches the table. If it returns false, the swap fails like a deadlock. */
  beforeSwap: (commit: Commit) => Promise<unknown> = async () => {};
  readonly #table: Table;

  constructor(table: Table) {
    this.#table = table;
  }

  async prepare() {
    return { location: 'memory' };
  }

  readonly read: RowStore['read'] = (...args) => {
    this.requests.push('read');
    this.isOpen = true;
    return this.#table.read(...args);
  };

  async swap(commit: Commit): Promise<boolean> {
    this.requests.push('swap');
    return (await this.beforeSwap(commit)) !== false && this.#table.swap(commit);
  }

  disconnect(): void {
    this.isOpen = false;
  }
}

function setUp() {
  const clock = new ManualClock();
  const table = new Table(clock);
  async function start(options: LockClientOptions = {}) {
    const connection = new Connection(table);
    const backend = await openRows(connection, {
      clock,
      random: { ...systemRandom, next: () => 0 },
    });
    const locks = await connect(backend, { clock, log: () => {}, ...options });
    onTestFinished(() => locks.close().then(() => backend.close()));
    return { connection, backend, locks };
  }
  async function advance(ms: number): Promise<void> {
    for (let passed = 0; passed < ms; passed += 50) {
      clock.advance(50);
      await turn();
    }
  }
  return { clock, table, start, advance };
}

/** Opens a session that's never renewed, and returns a function that sends its next batch. */
async function openSession(backend: Backend) {
  const { id } = await backend.open(SESSION);
  let number = 0;
  const send = (operations: readonly Operation[]) =>
    backend.apply({ session: id, number: ++number, operations });
  return { id, send };
}

function request(id: number, name: string): Operation {
  return { type: 'request', id, names: [name], mode: 'exclusive', wait: true };
}

describe('the number of requests', () => {
  test('is three for an uncontended lock', async () => {
    const { connection, locks } = await setUp().start();
    await locks.withLock('opens the session', () => {});
    connection.requests.length = 0;
    await locks.withLock('seat', () => {});
    expect(connection.requests).toEqual(['read', 'swap', 'swap']);
  });

  test('is two for a renewal, no matter how many locks the session has', async () => {
    const { start, advance } = setUp();
    const { connection, locks } = await start();
    await Promise.all(Array.from({ length: 100 }, (_, at) => locks.acquire(`${at}`)));
    await advance(1_000);
    connection.requests.length = 0;
    await advance(TTL_MS / 3);
    expect(connection.requests).toEqual(['read', 'swap']);
  });

  test('is at most five a second for a waiter, including its renewals', async () => {
    const { start, advance } = setUp();
    // Renewals have jitter, and this makes them as frequent as they can be.
    const random = { ...systemRandom, next: () => 0 };
    const [holder, waiter] = [await start(), await start({ random })];
    const grant = await holder.locks.acquire('seat');
    const waiting = waiter.locks.acquire('seat');
    await advance(2_000);
    waiter.connection.requests.length = 0;
    await advance(10_000);
    expect(waiter.connection.requests.length).toBeLessThanOrEqual(50);

    await grant.release();
    await advance(300);
    expect((await waiting).token).toBeGreaterThan(grant.token);
  });

  test('is zero for an idle client, which also closes its connection', async () => {
    const { start, advance, clock } = setUp();
    const { connection, locks } = await start();
    await locks.withLock('seat', () => {});
    await advance(TTL_MS);
    connection.requests.length = 0;
    clock.advance(3_600_000);
    await turn();
    expect(connection).toMatchObject({ requests: [], isOpen: false });
  });
});

test('a holder with a long TTL keeps its connection between renewals', async () => {
  const { start, advance } = setUp();
  const { connection, locks } = await start({ ttl: '5m' });
  await locks.acquire('seat');
  await advance(20_000);
  expect(connection.isOpen).toBe(true);
});

describe('a process that loses every race', () => {
  test.each([
    { rival: 'the same semaphore', names: ['busy'] },
    { rival: 'unrelated locks', names: Array.from({ length: 200 }, (_, at) => `other/${at}`) },
  ])('still gets and releases a permit while a faster one uses $rival', async ({ names }) => {
    const { start } = setUp();
    const [slow, fast] = [await start(), await start()];
    const use = (name: string) => fast.locks.semaphore(name, 10).run(() => {});
    let races = 0;
    slow.connection.beforeSwap = async () => {
      if (++races > 20) throw new Error('The slow process is starving.');
      await Promise.all(names.map(use));
    };
    const own = names.length === 1 ? names : names.map((name) => `own/${name}`);
    await Promise.all(own.map((name) => slow.locks.semaphore(name, 10).run(() => {})));
    slow.connection.beforeSwap = async () => {};
    expect(races).toBeLessThanOrEqual(20);
    expect((await fast.backend.queues({ prefix: '', limit: 10 })).items).toEqual([]);
  });

  test('still ends its session', async () => {
    const { start } = setUp();
    const [slow, fast] = [await start(), await start()];
    const { id, send } = await openSession(slow.backend);
    await send([{ type: 'request', id: 1, names: ['busy'], mode: 'shared', wait: true }]);
    const rival = await openSession(fast.backend);
    let races = 0;
    slow.connection.beforeSwap = async () => {
      if (++races > 20) throw new Error('The slow process is starving.');
      const request = {
        type: 'request',
        id: races,
        names: ['busy'],
        mode: 'shared',
        wait: true,
      } as const;
      await rival.send([request, { type: 'release', id: races }]);
    };
    await slow.backend.end(id);
    expect((await fast.backend.queues({ exactly: ['busy'] })).items).toEqual([]);
  });

  test('reports an unknown outcome if it gives up after posting its batch', async () => {
    const { start, table } = setUp();
    const [slow, other] = [await start(), await start()];
    const { id: session } = await slow.backend.open(SESSION);
    const giveUp = new AbortController();
    slow.connection.beforeSwap = async ({ swaps }) => swaps.some(({ key }) => key[0] === 'b');
    Object.assign(slow.connection, {
      read: ((...args) => {
        if (table.rows.has(`b${session}`)) giveUp.abort();
        return table.read(...args);
      }) satisfies RowStore['read'],
    });
    const batch = { session, number: 1, operations: [request(1, 'seat')] };
    await expect(slow.backend.apply(batch, giveUp.signal)).rejects.toMatchObject({
      outcome: 'unknown',
    });
    expect(await other.locks.tryAcquire('seat')).toBeUndefined();
  });
});

describe('a burst of calls for one lock', () => {
  test.each([
    { kind: 'alone', namesOf: () => 'seat' },
    { kind: 'with a second lock each', namesOf: (at: number) => [`customer/${at}`, 'seat'] },
  ])('runs in order without making the queue long, $kind', async ({ namesOf }) => {
    const { start, table } = setUp();
    const { connection, locks } = await start();
    let longest = 0;
    connection.beforeSwap = async () => {
      longest = Math.max(longest, JSON.parse(table.rows.get('qseat')?.value ?? '[]').length);
    };
    const order: number[] = [];
    const all = Array.from({ length: 1_000 }, (_, at) => at);
    await Promise.all(all.map((at) => locks.withLock(namesOf(at), () => order.push(at))));
    expect(order).toEqual(all);
    expect(longest).toBeLessThanOrEqual(WAITERS_MAX + 1);
  });

  test('lets the calls that wait in memory time out, and makes room for later ones', async () => {
    const { start, advance } = setUp();
    const [holder, { locks }] = [await start(), await start()];
    const grant = await holder.locks.acquire('seat');
    const queued = Array.from({ length: WAITERS_MAX }, () => locks.withLock('seat', () => {}));
    const late = Array.from({ length: 2 * WAITERS_MAX }, () =>
      locks
        .acquire('seat', { waitTimeout: 500 })
        .catch(({ code, outcome }) => `${code} ${outcome}`),
    );
    const last = locks.withLock('seat', () => 'ran');
    await advance(1_000);
    expect(new Set(await Promise.all(late))).toEqual(new Set(['not-acquired rejected']));
    await grant.release();
    await advance(500);
    await Promise.all(queued);
    expect(await last).toBe('ran');
  });

  test('still detects a nested call that waits for its own caller', async () => {
    const { start, advance } = setUp();
    const { locks } = await start();
    const inside = Promise.withResolvers<void>();
    const outer = locks.withLock('seat', async () => {
      await inside.promise;
      return await locks.withLock('seat', () => {}).catch(({ code }) => code);
    });
    const others = Array.from({ length: 2 * WAITERS_MAX }, () => locks.withLock('seat', () => {}));
    await advance(100);
    inside.resolve();
    await advance(11_000);
    expect(await outer).toBe('deadlock');
    await Promise.all(others);
  });
});

describe('an expired session', () => {
  test("doesn't hold up unrelated locks while its thousands of locks are released", async () => {
    const { start, clock, table } = setUp();
    const [dead, { connection, locks }] = [await start(), await start()];
    const { send } = await openSession(dead.backend);
    for (let first = 0; first < 5_000; first += 250)
      await send(Array.from({ length: 250 }, (_, at) => request(first + at, `dead/${first + at}`)));
    const countQueues = () =>
      [...table.rows.keys()].filter((key) => key.startsWith('qdead/')).length;
    clock.advance(TTL_MS);
    connection.beforeSwap = () => turn();
    expect(await locks.withLock('unrelated', countQueues)).toBeGreaterThan(2_500);
    await expect.poll(countQueues).toBe(0);
  });

  test("isn't revived by a renewal that was delayed until after the loss was reported", async () => {
    const { start, clock } = setUp();
    const { connection, backend } = await start();
    const { id } = await openSession(backend);
    const [isSent, arrives] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    clock.advance(TTL_MS / 2);
    connection.beforeSwap = () => {
      connection.beforeSwap = async () => {};
      isSent.resolve();
      return arrives.promise;
    };
    const delayed = backend.renew(id);
    await isSent.promise;
    clock.advance(TTL_MS / 2);
    await expect(backend.renew(id)).rejects.toMatchObject({ code: 'session-lost' });
    arrives.resolve();
    await expect(delayed).rejects.toMatchObject({ code: 'session-lost' });
  });
});

test('commits again before it acknowledges a duplicate batch, whose first commit might not be durable', async () => {
  const { connection, backend } = await setUp().start();
  const batch = {
    session: (await backend.open(SESSION)).id,
    number: 1,
    operations: [request(1, 'seat')],
  };
  const results = await backend.apply(batch);
  connection.requests.length = 0;
  expect(await backend.apply(batch)).toEqual(results);
  expect(connection.requests).toEqual(['read', 'swap']);
});

test("doesn't report a lost session just because a server that's behind doesn't have it", async () => {
  const { start, table, clock } = setUp();
  const { connection, backend } = await start();
  const behind = Object.assign(new Table(clock), { rows: new Map(table.rows) });
  const { id } = await openSession(backend);
  const read: RowStore['read'] = (query, signal) =>
    (query.mustBeLatest ? table : behind).read(query, signal);
  Object.assign(connection, { read });
  await backend.renew(id);
});

test('a holder learns of a forced release at its next renewal', async () => {
  const { start, advance } = setUp();
  const [holder, operator] = [await start(), await start()];
  const grant = await holder.locks.acquire('seat');
  await advance(500);
  await operator.locks.forceRelease('seat', { reason: 'maintenance' });
  await advance(TTL_MS / 3);
  expect(grant.signal.reason).toMatchObject({ code: 'lock-lost' });
});

describe('after data loss', () => {
  test('on another server, a copied lock stays taken until its holder has stopped', async () => {
    const { start, advance, table } = setUp();
    const [old, next] = [await start(), await start()];
    const grant = await old.locks.acquire('seat');
    const copy = new Map(table.rows);
    await advance(2 * TTL_MS);
    Object.assign(table, { rows: copy, server: 'promoted replica' });
    const taking = next.locks.withLock('seat', ({ token }) => ({ token, wasHeld: grant.held }));
    await advance(TTL_MS + 500);
    const { token, wasHeld } = await taking;
    expect(wasHeld).toBe(false);
    expect(token).toBeGreaterThan(grant.token);
  });

  test('in an emptied table, a running client carries on with the same backend ID and higher tokens', async () => {
    const { start, advance, table } = setUp();
    const { locks } = await start();
    const before = await locks.acquire('seat');
    await advance(50);
    table.rows.clear();
    const after = await locks.acquire('seat');
    expect(before.held).toBe(false);
    expect(after.backendId).toBe(before.backendId);
    expect(after.token).toBeGreaterThan(before.token);
  });
});

describe('when half of all swaps fail, so that many batches are applied by other processes', () => {
  let posts = 0;
  const suite = backendSuite({
    async open() {
      const table = new Table(systemClock);
      const open = () => {
        const connection = new Connection(table);
        connection.beforeSwap = async ({ swaps }) => {
          if (swaps.some(({ key, value }) => key[0] === 'b' && value)) posts++;
          return systemRandom.next() < 0.5;
        };
        return openRows(connection, {});
      };
      const [backend, other] = [await open(), await open()];
      const dispose = async () => void (await Promise.all([backend.close(), other.close()]));
      return { backend, other, namespace: 'suite/', ttlMs: 2_000, dispose };
    },
  });
  test.each(suite.filter(({ name }) => name.includes('histories')))('$name', async ({ run }) => {
    posts = 0;
    await run();
    expect(posts).toBeGreaterThan(0);
  });
});
