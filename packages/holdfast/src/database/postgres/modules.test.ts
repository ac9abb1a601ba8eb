/** Tests that a program only loads the code for the features that it uses. */
import { describe, expect, test } from 'vitest';
import { listModulesOf } from '#support/loaded-modules.ts';
import { hasPostgres, usePostgres } from '#support/postgres-backend.ts';

const OPTIONAL = [
  /^follow\//,
  /^operator\//,
  /^jobs\/operator\/(?!on-demand)/,
  /^database\/orms\/(knex|mikro-orm|prisma-8|sequelize|typeorm)/,
  /^database\/postgres\/clients\/(kysely|postgres-js|prisma)/,
];

describe.skipIf(!hasPostgres)('a program that uses locks, jobs, and schedules on a pg pool', () => {
  const { servers } = usePostgres();

  async function listOptionalModules(extraCode = ''): Promise<string[]> {
    const loaded = await listModulesOf(`
      import pg from 'pg';
      import { createHoldfast } from 'holdfast/postgres';
      const pool = new pg.Pool({ connectionString: '${servers.direct.url}' });
      const holdfast = await createHoldfast(pool);
      await holdfast.withLock('a', (tx) => tx.query('select'));
      await holdfast.locks.withLock('a', () => {});
      await holdfast.effect(String(process.pid), () => 'sent');
      await holdfast.defineJob('import', (_, job) => job.saveCheckpoint(1), { initialCheckpoint: 0 }).enqueueAndWait();
      holdfast.schedule('billing', '0 2 1 1 *', () => {});
      const serveConsole = holdfast.console({ path: '/console', authorize: () => true });
      ${extraCode}
      await holdfast.close();
      await pool.end();`);
    expect(loaded).toContain('database/holdfast.ts');
    return loaded.filter((name) => OPTIONAL.some((pattern) => pattern.test(name)));
  }

  test("doesn't load follow, the operator tools, or the code for other clients", async () => {
    expect(await listOptionalModules()).toEqual([]);
  }, 60_000);

  test('loads follow and the operator tools once it uses them', async () => {
    const loaded = await listOptionalModules(`
      await import('holdfast/follow');
      await holdfast.jobs.list();
      await serveConsole(new Request('http://localhost/console/'));`);
    expect(loaded).toEqual(
      expect.arrayContaining([
        'follow/plugin.ts',
        'jobs/operator/jobs.ts',
        'operator/console/handler.ts',
      ]),
    );
  }, 60_000);
});
