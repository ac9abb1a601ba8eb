/** A failover to a standby that lags: the latest changes are lost, and tokens must not repeat. */
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { installed } from '../../../test/support/servers/daemon.ts';
import {
  type Postgres,
  postgresCommands,
  startPostgres,
  startStandby,
} from '../../../test/support/servers/postgres.ts';
import { startProxy, type TcpProxy } from '../../../test/support/servers/proxy.ts';
import { text, utf8 } from '../../base/bytes.ts';
import { sleep } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { connect } from '../../client/client.ts';
import type { View } from '../../client/recipes/view.ts';
import type { Kv } from '../../kv/contract.ts';
import { prefixRange } from '../../kv/model/range.ts';
import { type Token, tokenAt } from '../../model/token.ts';
import { openPostgresEngine, open as openUrl } from './open.ts';

/** Creates keys and returns the tokens that locks on them would have. */
async function grant(engine: Kv, name: string, count: number): Promise<Token[]> {
  const tokens: Token[] = [];
  for (let i = 0; i < count; i++) {
    const success = [{ type: 'put', key: utf8(`k/${name}/${i}`) }] as const;
    const { header } = await engine.txn({ success });
    tokens.push(tokenAt(header, header.revision));
  }
  return tokens;
}

const names = (kvs: readonly { readonly key: Uint8Array }[]): string[] =>
  kvs.map(({ key }) => text(key));

async function eventually(holds: () => Promise<boolean>): Promise<void> {
  while (!(await holds())) await sleep(systemClock, 20);
}

const available = installed(...postgresCommands, 'pg_basebackup');

describe.skipIf(!available)('after a failover to a standby that lags', () => {
  /** In the second schema, the comparison of the incarnation is disabled. */
  const schemas = ['compared', 'not_compared'] as const;
  const servers: Postgres[] = [];
  const engines: Kv[] = [];
  let old: readonly Kv[] = [];
  const views = new Map<string, View>();
  const lost = new Map<string, Token[]>();
  const granted = new Map<string, Token[]>();
  let proxy: TcpProxy;
  let pool: pg.Pool;
  let other: Postgres;

  beforeAll(async () => {
    const primary = await startPostgres();
    servers.push(primary);
    proxy = await startProxy(primary.port);
    const url = `postgres://postgres@127.0.0.1:${proxy.port}/postgres`;
    pool = new pg.Pool({ connectionString: url, max: 20, connectionTimeoutMillis: 10_000 });
    const open = async (schema: string): Promise<Kv> => {
      const engine = await openPostgresEngine({ pool, schema });
      engines.push(engine);
      return engine;
    };
    old = await Promise.all(schemas.map(open));
    await primary.psql(
      `create or replace function not_compared.incarnation_v4() returns text language sql as
       $$ select 'any' $$; update not_compared.meta set incarnation = 'any'`,
    );
    for (const engine of old) await grant(engine, 'kept', 3);

    const standbys = await Promise.all([startStandby(primary), startStandby(primary)]);
    servers.push(...standbys);
    other = standbys[1];
    const receivers = 'select count(*) from pg_stat_wal_receiver';
    for (const standby of standbys) {
      await eventually(async () => (await standby.psql(receivers)).stdout === '1');
      await standby.psql(`alter system set primary_conninfo = ''`);
      await standby.psql('select pg_reload_conf()');
      await eventually(async () => (await standby.psql(receivers)).stdout === '0');
    }
    for (const [i, schema] of schemas.entries()) {
      lost.set(schema, await grant(old[i]!, 'lost', 5));
      const view = (await connect(old[i]!)).view('k/');
      await view.refresh();
      views.set(schema, view);
    }

    await primary.kill();
    await standbys[0].psql('select pg_promote()');
    proxy.target = standbys[0].port;
    proxy.cut();
    for (const schema of schemas) granted.set(schema, await grant(await open(schema), 'new', 9));
  }, 120_000);

  afterAll(async () => {
    await Promise.all([...views.values()].map((view) => view.close()));
    await Promise.all(engines.map((engine) => engine.close()));
    await pool?.end();
    await proxy?.close();
    await Promise.all(servers.map((server) => server.stop()));
  });

  test('every new token is above every lost one', () => {
    const highest = lost.get('compared')!.at(-1)!;
    for (const token of granted.get('compared')!) expect(token).toBeGreaterThan(highest);
  });

  test('a view that was open has all keys', async () => {
    const view = views.get('compared')!;
    const { kvs } = await old[0]!.range(prefixRange(utf8('k/')));
    expect(names(kvs)).toHaveLength(12);
    await eventually(async () => view.size === 12);
    expect(names(view.entries())).toEqual(names(kvs));
  });

  test('without the comparison tokens repeat and the view misses keys', async () => {
    const repeated = granted
      .get('not_compared')!
      .filter((token) => lost.get('not_compared')!.includes(token));
    expect(repeated).toHaveLength(5);
    await sleep(systemClock, 500);
    const found = names(views.get('not_compared')!.entries());
    expect(found).not.toContain('k/new/0');
    expect(found).toContain('k/lost/0');
  });

  test('a second failover, to a standby that saw nothing of the first, repeats no token', async () => {
    await other.psql('select pg_promote()');
    const engine = await openUrl(other.url, { schema: 'compared' });
    engines.push(engine);
    const highest = granted.get('compared')!.at(-1)!;
    for (const token of await grant(engine, 'newer', 3)) expect(token).toBeGreaterThan(highest);
  });
});
