/** Dumps and snapshots, restored in any order and more than once: tokens must keep rising. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { locate } from '../../../scripts/packages.mjs';
import { installed } from '../../../test/support/servers/daemon.ts';
import {
  type Postgres,
  postgresCommands,
  startPostgres,
} from '../../../test/support/servers/postgres.ts';
import { startProxy } from '../../../test/support/servers/proxy.ts';
import { eventually } from '../../../test/support/waiting.ts';
import { utf8 } from '../../base/bytes.ts';
import { type Client, connect } from '../../client/client.ts';
import type { HoldfastError } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';
import { openEngine } from '../open.ts';

const run = promisify(execFile);

/** Joins the successive pieces of a dump that have the same type, such as FUNCTION or INDEX. */
function groupByKind(pieces: readonly string[]): string[][] {
  const kindOf = (piece = ''): string | undefined => /Type: ([A-Z ]+);/.exec(piece)?.[1];
  const groups: string[][] = [];
  for (const piece of pieces) {
    if (kindOf(groups.at(-1)?.[0]) === kindOf(piece)) groups.at(-1)!.push(piece);
    else groups.push([piece]);
  }
  return groups;
}

describe.skipIf(!installed(...postgresCommands, 'pg_dump'))('a restored PostgreSQL', () => {
  let server: Postgres;
  const clients: Client[] = [];

  beforeAll(async () => {
    server = await startPostgres();
  });

  afterAll(async () => {
    await Promise.all(clients.map((client) => client.close()));
    await server?.stop();
  });

  /** A process that has no earlier state. */
  const start = async (): Promise<Client> => {
    const client = await connect(server.url, { ttl: '1m' });
    clients.push(client);
    return client;
  };

  const sql = async (text: string): Promise<string> => {
    const { code, stdout, stderr } = await server.psql(text);
    if (code !== 0) throw new Error(stderr);
    return stdout;
  };

  const dump = async (): Promise<string> => {
    const args = ['-d', server.url, '-n', 'holdfast'];
    return (await run(locate('pg_dump')!, args, { maxBuffer: 2 ** 26 })).stdout;
  };

  const restore = async (text: string): Promise<void> => {
    await sql('drop schema holdfast cascade');
    await runScript(text);
  };

  const runScript = async (text: string): Promise<void> => {
    const restoring = run(locate('psql')!, ['-X', '-q', '-v', 'ON_ERROR_STOP=1', '-d', server.url]);
    restoring.child.stdin!.end(text);
    await restoring;
  };

  const grant = async (): Promise<Token> => {
    const client = await start();
    const { token, release } = await client.lock('printer').acquire();
    await release();
    await client.close();
    return token;
  };

  /** Returns a function that restores the snapshot. Only the content is rolled back; the table keeps its identity. */
  const takeSnapshot = async (): Promise<() => Promise<string>> => {
    const tables = ['meta', 'live', 'log', 'leases'];
    const forEach = (make: (table: string) => string): Promise<string> =>
      sql(tables.map(make).join('; '));
    await sql('drop schema if exists snapshot cascade; create schema snapshot');
    await forEach((table) => `create table snapshot.${table} as select * from holdfast.${table}`);
    return () =>
      forEach(
        (table) =>
          `delete from holdfast.${table}; insert into holdfast.${table} select * from snapshot.${table}`,
      );
  };

  /** Changes the store as a promotion does. */
  const promote = (): Promise<string> =>
    sql(`update holdfast.meta set incarnation = left(incarnation, -8) || '0000000f'`);

  test('grants no token twice, whichever dump is restored how often', async () => {
    const tokens = [await grant()];
    const first = await dump();
    for (let i = 0; i < 2; i++) {
      await promote();
      tokens.push(await grant());
    }
    await restore(first);
    tokens.push(await grant());
    const second = await dump();
    for (const each of [first, second, first, second]) {
      await restore(each);
      tokens.push(await grant());
    }
    expect(tokens).toEqual([...new Set(tokens)].sort((a, b) => (a < b ? -1 : 1)));
  });

  test('has no locks, and keeps what no lease holds', async () => {
    const holder = await start();
    const { engine } = holder;
    await engine.txn({ success: [{ type: 'put', key: utf8('kept') }] });
    const grant = await holder.lock('held').acquire();
    await restore(await dump());
    const other = await start();
    const next = await other.lock('held').acquire({ wait: '5s' });
    expect(next.token).toBeGreaterThan(grant.token);
    expect((await engine.range({ key: utf8('kept') })).count).toBe(1);
    await Promise.all([holder.close(), other.close()]);
  });

  test('lets a waiting call and a view go on', async () => {
    const [holder, other] = [await start(), await connect(server.url, { ttl: '3s' })];
    clients.push(other);
    await holder.lock('wanted').acquire();
    const waiting = other.lock('wanted').acquire({ wait: '50s' });
    await using view = other.view('config/');
    await view.waitFor();
    await eventually(
      async () => (await holder.lock('wanted').inspect()).waiters.length > 0,
      'the claim',
    );
    const text = await dump();
    await sql('drop schema holdfast cascade');
    // The watches notice the missing schema at their next poll.
    await expect(view.refresh({ wait: '1500ms' })).rejects.toMatchObject({ code: 'unavailable' });
    await sql('create schema holdfast');
    await restore(text);
    await waiting;
    await other.cell('config/a').compareAndSet(0, 'new');
    await eventually(() => view.get('config/a') !== undefined, 'the view');
    await Promise.all([holder.close(), other.close()]);
  });

  test('refuses no request for good while it is restored piece by piece, also to a role that does not own it', async () => {
    await start();
    await sql(`create role app login; grant usage on schema holdfast to app;
      grant all on all tables in schema holdfast to app; grant execute on all routines in schema holdfast to app`);
    const url = Object.assign(new URL(server.url), { username: 'app' });
    await using engine = await openEngine(url, { callTimeout: 100 });
    const pieces = (await dump()).split(/^--\n-- (?=Name: |Data for Name: )/m);
    await sql('drop schema holdfast cascade');
    const codes = new Set<string>();
    const note = (error: HoldfastError): unknown => codes.add(error.code);
    for (const pieceGroup of groupByKind(pieces.slice(1))) {
      await runScript(pieces[0] + pieceGroup.map((piece) => `-- ${piece}`).join(''));
      await Promise.all([
        engine.txn({ success: [{ type: 'put', key: utf8('a') }] }).catch(note),
        engine.range({ key: utf8('a') }).catch(note),
      ]);
    }
    expect([...codes].filter((code) => code !== 'unavailable')).toEqual(['deadline-exceeded']);
    await grant();
  });

  test('is unavailable and unchanged while it has the leases of a dump, but not yet the table meta', async () => {
    await using engine = await openEngine(server.url);
    const { id: lease } = await engine.grantLease({ ttlMs: 60_000 });
    await engine.txn({ success: [{ type: 'put', key: utf8('leased'), lease }] });
    await sql(`create table kept as select * from holdfast.meta; delete from holdfast.meta;
      update holdfast.leases set expires = now() where id = ${lease}`);
    try {
      const granting = engine.grantLease({ id: 77n, ttlMs: 60_000 });
      await expect(granting).rejects.toMatchObject({ code: 'unavailable' });
      expect(await sql(`select 'found' from holdfast.leases where id = 77`)).not.toContain('found');
    } finally {
      await sql('insert into holdfast.meta select * from kept; drop table kept');
    }
  });

  test('is accepted by a client that has seen an empty store meanwhile', async () => {
    const { engine } = await start();
    const put = { success: [{ type: 'put', key: utf8('a') } as const] };
    const { era, revision } = (await engine.txn(put)).header;
    const text = await dump();
    await sql('drop schema holdfast cascade');
    await (await start()).close();
    // Ahead of the known store, but in the same era: a higher one would tell the client to accept it.
    await sql(`update holdfast.meta set era = ${era}, revision = ${revision + 1}`);
    await engine.status();
    await expect(engine.txn(put)).rejects.toMatchObject({ code: 'era-regressed' });
    await restore(text);
    await engine.txn(put);
  });

  test('lets a view read anew if the era was raised before it has noticed a snapshot', async () => {
    const proxy = await startProxy(server.port);
    onTestFinished(() => proxy.close());
    const url = Object.assign(new URL(server.url), { port: String(proxy.port) });
    await using reader = await connect(url.href);
    const view = reader.view('snapshot/');
    await view.waitFor();
    await view.refresh();
    const goBack = await takeSnapshot();
    await (await start()).cell('snapshot/a').compareAndSet(0, 'lost');
    await eventually(() => view.get('snapshot/a') !== undefined, 'the view');
    proxy.target = undefined;
    proxy.cut();
    await goBack();
    const { engine } = await start();
    await engine.raiseEra((await engine.status()).header.era + 1);
    proxy.target = server.port;
    await view.refresh({ wait: '15s' });
    expect(view.get('snapshot/a')).toBeUndefined();
  });

  test('uses no lost revision again after a snapshot, if a new process raises the era', async () => {
    await using earlier = await openEngine(server.url);
    const goBack = await takeSnapshot();
    const put = { success: [{ type: 'put', key: utf8('a') } as const] };
    const lost = await earlier.txn(put);
    await goBack();
    await using later = await openEngine(server.url);
    await later.raiseEra(lost.header.era + 1);
    expect((await later.txn(put)).header.revision).toBeGreaterThan(lost.header.revision);
  });

  test('grants no token twice after a snapshot that the operator has declared', async () => {
    const goBack = await takeSnapshot();
    const { engine } = await start();
    const key = utf8('a');
    const tokens: Token[] = [];
    for (let i = 0; i < 3; i++) {
      await engine.txn({ success: [{ type: 'put', key }] });
      await goBack();
      await expect(engine.range({ key })).rejects.toMatchObject({ code: 'era-regressed' });
      await sql(`update holdfast.meta set incarnation = ''`);
      await engine.range({ key });
      tokens.push(await grant());
    }
    expect(tokens).toEqual([...new Set(tokens)].sort((a, b) => (a < b ? -1 : 1)));
  });
});
