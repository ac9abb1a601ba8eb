/** Tests the limits for work under the lock that all writes need. */
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { installed } from '../../../test/support/servers/daemon.ts';
import { postgresCommands, startPostgres } from '../../../test/support/servers/postgres.ts';
import { utf8 } from '../../base/bytes.ts';
import type { Kv } from '../../kv/contract.ts';
import { prefixRange } from '../../kv/model/range.ts';
import type { Operation } from '../../kv/model/transaction.ts';
import { open } from './open.ts';

const DATA = prefixRange(utf8('data/'));
const MARKER = utf8('marker');
const keys = Array.from({ length: 9 }, (_, i) => utf8(`data/${i}`));

describe.skipIf(!installed(...postgresCommands))('a transaction that writes', () => {
  let server: Awaited<ReturnType<typeof startPostgres>>;
  let engine: Kv;
  beforeAll(async () => {
    server = await startPostgres();
    engine = await open(server.url);
    const value = new Uint8Array(2 ** 20);
    for (const key of keys) await engine.txn({ success: [{ type: 'put', key, value }] });
  });
  afterAll(async () => {
    await engine.close();
    await server.stop();
  });
  const write = (...more: Operation[]) =>
    engine.txn({ success: [{ type: 'put', key: MARKER }, ...more] });

  test.each<[string, Operation[] | ((revision: number) => Operation[])]>([
    ['a range', [{ type: 'range', ...DATA }]],
    ['a range at a revision', (revision) => [{ type: 'range', ...DATA, revision }]],
    ['a nested range', [{ type: 'txn', success: [{ type: 'range', ...DATA }] }]],
    ['single keys', keys.map((key) => ({ type: 'range', key }))],
    ['deleted values', [{ type: 'delete', ...DATA, prevKv: true }]],
    ['replaced values', keys.map((key) => ({ type: 'put', key, prevKv: true }))],
    ['kept values', keys.map((key) => ({ type: 'put', key, ignoreValue: true }))],
  ])('is refused without a change if it reads more than 8 MiB: %s', async (_, given) => {
    const { header } = await engine.status();
    const operations = Array.isArray(given) ? given : given(header.revision);
    const refusal = { code: 'invalid-argument', outcome: 'rejected' };
    await expect(write(...operations).then(() => {})).rejects.toMatchObject(refusal);
    expect((await engine.status()).header).toEqual(header);
  });

  test('may read a part of a large range, or only its keys', async () => {
    await write({ type: 'range', ...DATA, limit: 7 }, { type: 'range', ...DATA, keysOnly: true });
    await write({ type: 'range', ...DATA, limit: 7, sortTarget: 'create' });
  });

  test('runs once if its batch takes too long to get to it', async () => {
    await server.psql(`create function slow() returns trigger language plpgsql as
      $$ begin perform pg_sleep(0.11); return null; end $$;
      create trigger slow after insert on holdfast.live execute function slow()`);
    const added = Array.from({ length: 5 }, (_, i) => utf8(`new/${i}`));
    await Promise.all(added.map((key) => engine.txn({ success: [{ type: 'put', key }] })));
    const { kvs } = await engine.range(prefixRange(utf8('new/')));
    expect(kvs.map(({ version }) => version)).toEqual([1, 1, 1, 1, 1]);
    const commits = `select 'commits ' || count(distinct xmin::text) from holdfast.live where key like 'new/%'`;
    expect((await server.psql(commits)).stdout).toMatch(/commits [345]/);
  });
});
