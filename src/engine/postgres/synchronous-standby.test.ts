/** Writes while a synchronous standby is away. */
import pg from 'pg';
import { describe, expect, onTestFinished, test } from 'vitest';
import { installed } from '../../../test/support/servers/daemon.ts';
import {
  type Postgres,
  postgresCommands,
  startPostgres,
} from '../../../test/support/servers/postgres.ts';
import { utf8 } from '../../base/bytes.ts';
import { openPostgresEngine } from './open.ts';

async function loseStandby(server: Postgres): Promise<void> {
  await server.psql("alter system set synchronous_standby_names = 'lost'");
  await server.psql('select pg_reload_conf()');
  while ((await server.psql('show synchronous_standby_names')).stdout !== 'lost');
}

describe.skipIf(!installed(...postgresCommands))('while the synchronous standby is away', () => {
  test('a write is not acknowledged when `statement_timeout` ends its commit', async () => {
    const server = await startPostgres();
    onTestFinished(() => server.stop());
    const options = '-c statement_timeout=2s';
    const pool = new pg.Pool({
      connectionString: server.url,
      options,
      connectionTimeoutMillis: 10_000,
    });
    onTestFinished(() => pool.end());
    const engine = await openPostgresEngine({ pool });
    onTestFinished(() => engine.close());
    await loseStandby(server);
    const writing = engine.txn({ success: [{ type: 'put', key: utf8('k') }] });
    await expect(writing).rejects.toMatchObject({ code: 'unavailable', outcome: 'unknown' });
  });
});
