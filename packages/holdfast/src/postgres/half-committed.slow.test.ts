/**
 * PostgreSQL makes a commit visible slightly before it invalidates the caches that other
 * connections use to look up names. On a busy server, that window can be long. These tests pause an
 * installer inside it.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import pg from 'pg';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { connectPg, hasPostgres, usePostgres } from '#support/postgres-backend.ts';
import { installed } from '#support/servers/daemon.ts';
import { eventually } from '#support/waiting.ts';
import { locate } from '../../../../scripts/packages.mjs';
import { open } from '../backend/postgres/open.ts';
import { tryInstallSql as installBackendSql } from '../backend/postgres/schema.ts';
import { createHoldfast } from '../database/postgres/index.ts';
import { tryInstallSql as installGuardSql } from '../database/postgres/sql/schema.ts';
import { stepsSql } from './steps.ts';

// Many systems let only root attach to a running process.
const canTrace = installed('strace') && process.getuid?.() === 0;

describe.skipIf(!hasPostgres || !canTrace)(
  'a half-committed schema (needs strace and root)',
  () => {
    const { servers, sql } = usePostgres();

    /** Runs the statements in a transaction. `commitHalf` makes them visible, and returns the function that finishes the commit. */
    async function beginInstaller(statements: string) {
      const client = await connectPg(servers.direct.url);
      const { pid } = (await client.query('select pg_backend_pid() as pid')).rows[0];
      // After a system table changes, the commit deletes a file just before it invalidates the
      // caches. We use strace to delay that deletion.
      await client.query(`begin; ${statements}; grant select on pg_am to public`);
      const delay = [
        '-e',
        'trace=unlink,unlinkat',
        '-e',
        'inject=unlink,unlinkat:delay_enter=600s',
      ];
      const strace = spawn(locate('strace')!, ['-p', String(pid), ...delay]);
      onTestFinished(() => void strace.kill('SIGKILL'));
      await once(strace.stderr, 'data');
      return {
        async commitHalf(): Promise<() => Promise<unknown>> {
          const deleting = once(strace.stderr, 'data');
          const committed = client.query('commit');
          await deleting;
          return () => {
            strace.kill('SIGKILL');
            return committed;
          };
        },
      };
    }

    test.each([
      ['backend', installBackendSql('holdfast'), openBackend],
      ['guard', installGuardSql(), openHoldfast],
    ])("the %s waits for another process that's creating its schema", async (_, install, start) => {
      const installer = await beginInstaller(install);
      const query = vi.spyOn(pg.Client.prototype, 'query');
      onTestFinished(() => query.mockRestore());
      const countAttempts = (): number =>
        query.mock.calls.filter((call) => JSON.stringify(call).includes('create schema')).length;
      let outcome: unknown;
      const opening = start().then(
        () => (outcome = 'open'),
        (error: unknown) => (outcome = error),
      );
      // The first attempt makes its connection cache the fact that the schema doesn't exist.
      await eventually(() => countAttempts() > 1, 'a repeated attempt');
      const finish = await installer.commitHalf();
      const before = countAttempts();
      await eventually(
        () => outcome !== undefined || countAttempts() > before + 1,
        'more attempts',
      );
      await finish();
      await opening;
      expect(outcome).toBe('open');
    });

    async function openBackend(): Promise<void> {
      await using backend = await open(servers.direct.url);
      await backend.status();
    }

    async function openHoldfast(): Promise<void> {
      const pool = new pg.Pool({ connectionString: servers.direct.url, max: 2 });
      onTestFinished(() => pool.end());
      await (await createHoldfast(pool)).close();
    }

    test("a migration that another process is committing isn't applied again", async () => {
      const first = { name: 'toy', steps: ['create table toy.a (x int);'] };
      const upgrade = stepsSql({
        ...first,
        steps: [...first.steps, 'insert into toy.a values (1);'],
      });
      await sql(stepsSql(first));
      const late = await connectPg(servers.direct.url);
      // This query makes the connection cache the old schema version.
      await late.query('select toy.holdfast_version()');
      const finish = await (await beginInstaller(upgrade)).commitHalf();
      const meanwhile = await late.query(upgrade).then(
        () => 'applied',
        (error) => error.code,
      );
      await finish();
      await late.query(upgrade);
      expect([meanwhile, await sql('select count(*) from toy.a')]).toEqual(['55P03', '1']);
    });
  },
);
