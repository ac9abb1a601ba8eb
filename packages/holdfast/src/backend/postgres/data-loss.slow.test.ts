/** Tests that failovers and restores start a new epoch, and that tokens keep increasing. */
import { execFileSync } from 'node:child_process';
import { describe, expect, onTestFinished, test } from 'vitest';
import {
  hasPostgres,
  openSession,
  put,
  startClient,
  usePostgres,
} from '#support/postgres-backend.ts';
import { startPostgres, startStandby, stopReplication } from '#support/servers/postgres.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { eventually } from '#support/waiting.ts';
import { locate } from '../../../../../scripts/packages.mjs';
import { connect } from '../../client/client.ts';
import { open } from './open.ts';

describe.skipIf(!hasPostgres)('PostgreSQL after data loss', () => {
  const { servers, sql, urlFor } = usePostgres();
  const run = (command: string, args: string[], input = ''): string =>
    execFileSync(locate(command)!, ['-d', servers.direct.url, ...args], {
      input,
      encoding: 'utf8',
      stdio: 'pipe',
      timeout: 30_000,
    });
  const dump = (): string => run('pg_dump', ['-n', 'holdfast']);
  const runScript = (text: string): string =>
    run('psql', ['-X', '-q', '-v', 'ON_ERROR_STOP=1'], text);
  const restore = (text: string): string => runScript(`drop schema holdfast cascade;\n${text}`);

  /** Acquires a lock from a new client, which knows nothing about earlier tokens. */
  async function grantOnce(url = servers.direct.url) {
    await using client = await connect(url);
    return await client.withLock('printer', ({ token, session }) => ({
      token,
      epoch: session.epoch,
    }));
  }

  function expectNewEpochs(grants: readonly { token: number; epoch: string }[]): void {
    for (const [at, { token }] of grants.entries())
      expect(token).toBeGreaterThan(grants[at - 1]?.token ?? 0);
    expect(new Set(grants.map(({ epoch }) => epoch)).size).toBe(grants.length);
  }

  test('after a failover to a lagging standby, new tokens are higher than all the lost ones', async () => {
    const primary = await startPostgres();
    onTestFinished(() => primary.stop());
    await using proxy = await startProxy(primary.port);
    const url = `postgres://postgres@127.0.0.1:${proxy.port}/postgres`;
    await using client = await connect(url, { ttl: '10m', log: () => {} });
    const held = await client.acquire('kept');
    const standbys = [await startStandby(primary), await startStandby(primary)];
    for (const standby of standbys) onTestFinished(() => standby.stop());
    await Promise.all(standbys.map(stopReplication));
    await client.cell('k/lost').compareAndSet(0, 'x');
    const view = client.view('k/');
    await eventually(() => view.size === 1, 'the write');
    const grants = [await grantOnce(url)];

    await primary.kill();
    for (const standby of standbys) {
      await standby.psql('select pg_promote()');
      proxy.target = standby.port;
      proxy.cut();
      grants.push(await grantOnce(url));
    }
    expectNewEpochs(grants);
    await eventually(() => view.size === 0 && !held.held, 'the client to notice');
    expect(await client.tryAcquire('kept')).toBeFalsy();
  });

  test('tokens keep increasing no matter which dump is restored or how often', async () => {
    const grants = [await grantOnce()];
    const dumps = [dump()];
    for (const at of [0, 0, 1]) {
      restore(dumps[at]!);
      grants.push(await grantOnce());
      dumps.push(dump());
    }
    expectNewEpochs(grants);
  });

  test('a waiting call and a view resume after a restore', async () => {
    const start = () => startClient(servers.direct.url, { ttl: '3s' });
    const [holder, other] = [await start(), await start()];
    const held = await holder.acquire('a');
    const view = other.view('config/');
    const waiting = other.acquire('a');
    await eventually(
      async () => (await sql('select name from holdfast.waiters')) === 'a',
      'the lock request',
    );
    restore(dump());
    await waiting;
    expect(held.held).toBe(false);
    await other.cell('config/a').compareAndSet(0, 'new');
    await eventually(() => view.size === 1, 'the view');
  });

  test('a client keeps working after a restore replaces its prepared procedure', async () => {
    const client = await startClient(servers.direct.url);
    await client.withLock('prepared', () => {});
    restore(dump());
    for (let cycle = 0; cycle < 2; cycle++)
      await client.withLock('prepared', () => {}, { waitTimeout: '2s' });
  });

  test('calls fail with `unavailable` while a dump is only partly restored', async () => {
    await grantOnce();
    await sql(
      'create role app login; grant usage on schema holdfast to app; grant all on all tables in schema holdfast to app',
    );
    await using owner = await open(servers.direct.url);
    await using app = await open(urlFor('app'));
    const [head, ...pieces] = dump().split(/^(?=-- Name: |-- Data for Name: )/m);
    const typeOf = (piece: string) => /Type: ([A-Z ]+);/.exec(piece)![1];
    const parts: string[] = [];
    for (const piece of pieces)
      parts.push((parts[0] && typeOf(parts.at(-1)!) === typeOf(piece) ? parts.pop() : '') + piece);
    await sql('drop schema holdfast cascade');
    let hasKeys = false;
    for (const part of parts) {
      for (const backend of hasKeys ? [app] : [app, owner])
        await expect(openSession(backend)).rejects.toMatchObject({ code: 'unavailable' });
      runScript(head + part);
      hasKeys ||= typeOf(part) === 'CONSTRAINT';
    }
    await openSession(app);
  });

  test('a new epoch starts when a client notices that a restored snapshot is missing its last batch', async () => {
    const grants = [await grantOnce()];
    await using backend = await open(servers.direct.url);
    const session = await openSession(backend);
    await session.apply(put('k', ''));
    await sql('update holdfast.session set batch = 0; delete from holdfast.stripe');
    await expect(backend.renew(session.id)).rejects.toMatchObject({ code: 'session-lost' });
    grants.push(await grantOnce());
    await sql(`delete from holdfast.stripe; update holdfast.meta set incarnation = ''`);
    expectNewEpochs([...grants, await grantOnce()]);
  });

  test('a lock stays held for one TTL after a restore loses its renewals', async () => {
    await (await startClient(servers.direct.url, { ttl: '10m' })).acquire('renewed');
    await sql(
      `update holdfast.deadline set expires = now(); update holdfast.meta set incarnation = ''`,
    );
    const other = await startClient(servers.direct.url);
    expect(await other.tryAcquire('renewed')).toBeUndefined();
  });

  test('the epoch and its sessions survive a server restart', async () => {
    await using before = await open(servers.direct.url);
    const { id } = await openSession(before);
    await before.close();
    await servers.direct.kill();
    servers.direct = await servers.direct.restart();
    await using after = await open(servers.direct.url);
    await after.renew(id);
  });
});
