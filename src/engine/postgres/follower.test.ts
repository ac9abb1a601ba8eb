import { setImmediate as nextTurn } from 'node:timers/promises';
import pg from 'pg';
import { describe, expect, onTestFinished, test } from 'vitest';
import { installed } from '../../../test/support/servers/daemon.ts';
import { postgresCommands, startPostgres } from '../../../test/support/servers/postgres.ts';
import { utf8 } from '../../base/bytes.ts';
import { ManualClock } from '../../base/clock.ts';
import { prefixRange } from '../../kv/model/range.ts';
import type { Watch, WatchRequest } from '../../kv/model/watch/watch.ts';
import { engineClosed } from '../../model/errors.ts';
import { hex } from './encode.ts';
import type { Exchange } from './exchange.ts';
import { ExchangeError, faultOf } from './faults.ts';
import { Follower } from './follower.ts';
import { openPostgresEngine } from './open.ts';

const WATCHES = 90;

/** An engine whose polls of the log are counted. */
async function openCounting() {
  const server = await startPostgres();
  const polls = { count: 0, onPoll: (): void => {} };
  class CountingClient extends pg.Client {
    override query = ((sql: string) => {
      if (sql.includes('.poll_v4(')) {
        polls.count++;
        polls.onPoll();
      }
      return super.query(sql);
    }) as pg.Client['query'];
  }
  const options = { connectionString: server.url, connectionTimeoutMillis: 10_000 };
  const pool = new pg.Pool({ ...options, Client: CountingClient });
  const engine = await openPostgresEngine({ pool });
  onTestFinished(async () => {
    await engine.close();
    await pool.end();
    await server.stop();
  });
  const put = async (key: string): Promise<number> =>
    (await engine.txn({ success: [{ type: 'put', key: utf8(key) }] })).header.revision;
  /** The revisions in the first batch of a watch. */
  const firstBatch = async (key: string, startRevision: number): Promise<number[]> => {
    for await (const { events } of engine.watch({ key: utf8(key), startRevision })) {
      return events.map(({ kv }) => kv.modRevision);
    }
    return [];
  };
  return { engine, pool, polls, put, firstBatch };
}

describe.skipIf(!installed(...postgresCommands))('watches that are behind', () => {
  test('do not hold up the events of others', async () => {
    const { engine, pool, polls, put, firstBatch } = await openCounting();
    const revisions: number[] = [];
    const client = await pool.connect();
    for (let i = 0; i < WATCHES; i++) {
      revisions.push(await put('old'));
      // Spreads the revisions so far apart that each watch reads the log separately.
      await client.query('update holdfast.meta set revision = revision + 1000');
    }
    client.release();
    const live = engine.watch({ key: utf8('live') });
    await live.created;

    const pollsWhenWritten = new Promise<number>((resolve) => {
      const atPoll = polls.count + 10;
      polls.onPoll = () => {
        if (polls.count === atPoll) void put('live').then(() => resolve(polls.count));
      };
    });
    const old = revisions.map((revision) => firstBatch('old', revision));
    await live[Symbol.asyncIterator]().next();
    expect(polls.count - (await pollsWhenWritten)).toBeLessThan(WATCHES / 3);
    // The others get their events, too.
    expect(await Promise.all(old)).toEqual(revisions.map((_, i) => revisions.slice(i)));
  });

  test('catch up together if they are close to each other, as the waiters of many locks are', async () => {
    const { polls, put, firstBatch } = await openCounting();
    const revisions: number[] = [];
    for (let i = 0; i < WATCHES; i++) revisions.push(await put('old'));
    const batches = await Promise.all(revisions.map((revision) => firstBatch('old', revision)));
    expect(batches).toEqual(revisions.map((_, i) => revisions.slice(i)));
    expect(polls.count).toBeLessThan(10);
  });
});

describe.skipIf(!installed(...postgresCommands))('a large delete', () => {
  const DATA = prefixRange(utf8('data/'));

  test('fails the watches of its keys if their previous values are too large, and no others', async () => {
    const { engine, put, firstBatch } = await openCounting();
    const value = new Uint8Array(2 ** 20);
    for (let i = 0; i < 17; i++) {
      await engine.txn({ success: [{ type: 'put', key: utf8(`data/${i}`), value }] });
    }
    const own = engine.watch({ ...DATA, prevKv: true });
    const other = engine.watch({ key: utf8('other'), prevKv: true });
    await Promise.all([own.created, other.created]);
    const { revision } = (await engine.txn({ success: [{ type: 'delete', ...DATA }] })).header;
    await put('other');
    const next = (watch: Watch) => watch[Symbol.asyncIterator]().next();
    const refusal = { code: 'compacted', details: { compactRevision: revision + 1 } };
    expect(await next(own).catch((error) => ({ ...error }))).toMatchObject(refusal);
    expect((await next(other)).value.events).toHaveLength(1);
    await other.close();
    expect(await firstBatch('data/0', revision)).toEqual([revision]);
  });

  test('lets the event loop run while many watches get its events', async () => {
    const { engine } = await openCounting();
    const keys = Array.from({ length: 100 }, (_, i) => utf8(`data/${i}`));
    await engine.txn({ success: keys.map((key) => ({ type: 'put', key })) });
    const watches = Array.from({ length: 500 }, () => engine.watch(DATA));
    await Promise.all(watches.map(({ created }) => created));
    let served = 0;
    const batches = watches.map(async (watch) => {
      await watch[Symbol.asyncIterator]().next();
      served++;
    });
    await engine.txn({ success: [{ type: 'delete', ...DATA }] });
    await Promise.race(batches);
    await nextTurn();
    expect(served).toBeLessThan(watches.length);
    await Promise.all(batches);
  });
});

/** A follower of a log in memory, which answers each poll without I/O. */
function followMemoryLog() {
  const clock = new ManualClock();
  const log = { keys: [''], compacted: 0, history: 'first', error: undefined as unknown };
  const ask = async (
    _: string,
    { after, upto = log.keys.length }: { after: number; upto?: number },
  ) => {
    if (log.error) throw log.error;
    const head = { h: log.keys.length, era: 0, compacted: log.compacted, upto };
    if (after + 1 < log.compacted) return { ...head, lost: true };
    const events = log.keys.map((key, i) => [i + 1, 0, hex(utf8(key)), '', i + 1, 1, '0']);
    return { ...head, a: events.slice(after, upto) };
  };
  const exchange = { ask, historyOf: () => log.history, header: { era: 0 } } as unknown as Exchange;
  const follower = new Follower({ exchange, clock, pollMs: 100, notifiedPollMs: 400 });
  onTestFinished(() => follower.failAll(engineClosed()));
  const pass = async (ms: number): Promise<void> => {
    clock.advance(ms);
    await nextTurn();
  };
  /** Returns a function that starts the reader, and returns the list to which it adds all that it gets. */
  const watch = async (key: string, request: Partial<WatchRequest> = {}) => {
    const { queue } = follower.watch({ key: utf8(key), ...request });
    await nextTurn();
    return async (): Promise<string[]> => {
      const seen: string[] = [];
      const read = async (): Promise<void> => {
        for await (const { header, events } of queue) {
          if (events.length === 0) seen.push(`progress ${header.revision}`);
          seen.push(...events.map(({ kv }) => `put ${kv.modRevision}`));
        }
      };
      read().catch(({ code }) => seen.push(code));
      await nextTurn();
      return seen;
    };
  };
  /** Adds a revision for each key, and lets the follower poll. The first one is revision 2. */
  const put = async (...keys: string[]): Promise<void> => {
    log.keys.push(...keys);
    await pass(100);
  };
  const read = async (key: string, request?: Partial<WatchRequest>) =>
    (await watch(key, request))();
  return { log, follower, pass, watch, read, put };
}

describe('the follower', () => {
  test('reports progress to watches that want it, after an interval without batches', async () => {
    const { follower, read, put } = followMemoryLog();
    const quiet = await read('quiet', { progressNotify: true });
    const busy = await read('busy', { progressNotify: true });
    const plain = await read('quiet');
    await put('busy');
    follower.tick();
    await nextTurn();
    expect([quiet, busy]).toEqual([['progress 2'], ['put 2']]);
    follower.tick();
    await nextTurn();
    expect([busy, plain]).toEqual([['put 2', 'progress 2'], []]);
  });

  test('keeps no events for a slow reader when the memory is used up, and delivers each once later', async () => {
    const { follower, watch, read, put } = followMemoryLog();
    const [startSlow, fast] = [await watch('k'), await read('k')];
    await put('k');
    follower.memory.usedBytes += follower.memory.bytesMax;
    const { usedBytes } = follower.memory;
    await put('k');
    await put('other', 'k');
    expect(follower.memory.usedBytes).toBe(usedBytes);
    expect(fast).toEqual(['put 2', 'put 3', 'put 5']);
    expect(await startSlow()).toEqual(fast);
  });

  test.each([
    { compacted: 2, seen: ['put 2', 'put 3'] },
    { compacted: 3, seen: ['compacted'] },
  ])('gives a slow reader $seen after a compaction at $compacted', async ({ compacted, seen }) => {
    const { log, follower, watch, put } = followMemoryLog();
    const startSlow = await watch('k');
    follower.memory.usedBytes = follower.memory.bytesMax;
    await put('k', 'k');
    log.compacted = compacted;
    expect(await startSlow()).toEqual(seen);
  });

  test.each([
    ['the database restarts', '57P03', 'put 2'],
    ['the credentials are refused', '28P01', 'unauthenticated'],
    ['the schema is gone', '3F000', 'not-found'],
  ])('ends its watches only if a retry cannot succeed: %s', async (_, code, seen) => {
    const { log, pass, read, put } = followMemoryLog();
    const reader = await read('k');
    log.error = new ExchangeError(
      faultOf(Object.assign(new Error('text'), { severity: 'FATAL', code })),
    );
    await put('k');
    log.error = undefined;
    await pass(100);
    expect(reader).toEqual([seen]);
  });

  test('ends its watches after an unexpected error', async () => {
    const { log, read, put } = followMemoryLog();
    const reader = await read('k');
    log.error = new SyntaxError('the answer is no JSON');
    await put('k');
    expect(reader).toEqual(['internal']);
  });

  test('after a loss, fails a new watch only if it starts at a revision of the former history', async () => {
    const { log, read, put } = followMemoryLog();
    log.error = new ExchangeError(faultOf(new Error('connection refused')));
    const readers = [await read('k', { startRevision: 1 }), await read('k')];
    Object.assign(log, { error: undefined, history: 'second' });
    await put();
    await put('k');
    expect(readers).toEqual([['compacted'], ['put 2']]);
  });

  test('polls rarely while notifications work, and often after they are lost', async () => {
    const { log, follower, pass, read, put } = followMemoryLog();
    follower.setNotified(true);
    const reader = await read('k');
    log.keys.push('k');
    await pass(399);
    expect(reader).toEqual([]);
    await pass(1);
    expect(reader).toEqual(['put 2']);
    follower.setNotified(false);
    await nextTurn();
    await put('k');
    expect(reader).toEqual(['put 2', 'put 3']);
  });
});
