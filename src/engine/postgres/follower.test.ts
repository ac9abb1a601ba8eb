import { setImmediate as nextTurn } from 'node:timers/promises';
import pg from 'pg';
import { describe, expect, onTestFinished, test } from 'vitest';
import { installed } from '../../../test/servers/daemon.ts';
import { postgresCommands, startPostgres } from '../../../test/servers/postgres.ts';
import { utf8 } from '../../base/bytes.ts';
import { prefixRange } from '../../model/range.ts';
import type { Watch } from '../../model/watch/watch.ts';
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
