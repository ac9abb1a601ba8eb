/**
 * Runs the programs in docs/guides/other-languages.md against `holdfast api` on PostgreSQL,
 * changing only the address and TTL.
 */
import { type ChildProcess, execFile } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync } from 'node:fs';
import { get } from 'node:http';
import { type AddressInfo, createConnection, createServer } from 'node:net';
import { pipeline } from 'node:stream';
import { promisify } from 'node:util';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { holdfast, waitForOutput } from '#support/cli.ts';
import { installed } from '#support/servers/daemon.ts';
import { type Postgres, postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { eventually } from '#support/waiting.ts';
import { connect, type LockClient } from '../../../packages/holdfast/src/client/client.ts';
import { createHoldfast } from '../../../packages/holdfast/src/database/postgres/index.ts';

const PAGE = readFileSync('docs/guides/other-languages.md', 'utf8');
const isInstalled =
  installed(...postgresCommands, 'curl', 'jq', 'openssl') &&
  existsSync('/usr/lib/python3/dist-packages/psycopg/__init__.py');
const run = promisify(execFile);

describe
  .skipIf(!isInstalled)
  .concurrent('the page (needs PostgreSQL, psycopg, curl and jq)', () => {
    let postgres: Postgres;
    let pool: pg.Pool;
    let locks: LockClient;
    let url: string;
    let appendInNode: (line: string) => Promise<unknown>;
    const children: ChildProcess[] = [];

    beforeAll(async () => {
      postgres = await startPostgres();
      pool = new pg.Pool({ connectionString: postgres.url }).on('error', () => {});
      await pool.query('create table journal (line text, writer text, id serial)');
      locks = await connect(postgres.url);
      const db = await createHoldfast(pool, { locks });
      appendInNode = (line) =>
        db.withLock(line, (tx) => tx.query(`insert into journal values ($1, 'node')`, [line]));
      const api = holdfast(['api', postgres.url, '--listen', '127.0.0.1:0']);
      children.push(api.child);
      [url] = await waitForOutput(api, /http:.*locks/);
    });

    afterAll(async () => {
      for (const child of children) child.kill('SIGKILL');
      await Promise.allSettled([locks?.close(), pool?.end()]);
      await postgres[Symbol.asyncDispose]();
    });

    const programIn = (language: string): string =>
      PAGE.split(`\`\`\`${language}\n`)[1]!
        .split('```')[0]!
        .replace('http://127.0.0.1:8440/v1/locks', url);

    /**
     * Appends a line `times` times, under a lock that's named after the line. `errors` is empty on
     * success.
     */
    function appendInPython(
      line: string,
      { program = programIn('python'), port = postgres.port, times = 1 } = {},
    ) {
      const env = { DATABASE_URL: `postgres://postgres@127.0.0.1:${port}/postgres` };
      const running = run('/usr/bin/python3', ['-c', program, line, ...Array(times).fill(line)], {
        env,
      });
      children.push(running.child);
      return {
        child: running.child,
        errors: running.catch((error) => error).then(({ stderr }) => stderr),
      };
    }

    async function writersOf(line: string): Promise<string[]> {
      const { rows } = await pool.query('select writer from journal where line = $1 order by id', [
        line,
      ]);
      return rows.map(({ writer }) => writer);
    }

    /**
     * Pauses the program when it connects to the database, which is after it has checked its
     * deadline.
     */
    async function pauseBeforeWrite(line: string, program: string): Promise<string> {
      const relay = createServer().listen(0, '127.0.0.1').unref();
      await once(relay, 'listening');
      const { child, errors } = appendInPython(line, {
        program,
        port: (relay.address() as AddressInfo).port,
      });
      const [socket] = await once(relay, 'connection');
      child.kill('SIGSTOP');
      relay.close();
      pipeline(socket, createConnection(postgres.port, '127.0.0.1'), socket, () => {});
      await appendInNode(line);
      child.kill('SIGCONT');
      return await errors;
    }

    test("Python waits for Node's lock, and Node waits while Python renews its lock past the TTL", async () => {
      const grant = await locks.acquire('turns');
      // Each line takes half a second, and the TTL is ten seconds.
      const times = 22;
      const { errors } = appendInPython('turns', { times });
      await eventually(
        async () => (await locks.inspect('turns')).waiters.length === 1,
        'the wait of Python',
      );
      expect(await writersOf('turns')).toEqual([]);
      await grant.release();
      await appendInNode('turns');
      expect(await errors).toBe('');
      expect(await writersOf('turns')).toEqual([...Array(times).fill('python'), 'node']);
    });

    test("a Python program that's paused in its task stops once its deadline has passed", async () => {
      // The program pauses itself, because a signal from a busy test could arrive after its step.
      const pause = 'import signal; signal.raise_signal(signal.SIGSTOP)';
      const program = programIn('python').replace('time.sleep(0.5)', pause);
      const { child, errors } = appendInPython('deadline', { program });
      await once(child.stdout!, 'data');
      await locks.withLock('deadline', () => child.kill('SIGCONT'));
      expect(await errors).toBe('the deadline has passed\n');
      expect(await writersOf('deadline')).toEqual([]);
    });

    test("a Python program that's paused just before its write is rejected by the guard", async () => {
      expect(await pauseBeforeWrite('guarded', programIn('python'))).toMatch(
        /psycopg.*Stale fencing token/,
      );
      expect(await writersOf('guarded')).toEqual(['node']);
    });

    test('control: without the guard, the stale write succeeds', async () => {
      const program = programIn('python').replace(/tx\.execute\(""".*?"grant"\]\)/s, '');
      expect(await pauseBeforeWrite('unguarded', program)).toBe('');
      expect(await writersOf('unguarded')).toEqual(['node', 'python']);
    });

    test('the curl examples take, show, renew, and release a lock', async () => {
      const { stdout } = await run('sh', ['-ec', programIn('sh')], {
        env: { PATH: process.env.PATH },
      });
      expect(stdout).toMatch(
        /^{"lock":"report","token":\d+.*\n.*"holders":\[{"holder":"ada".*{"validForMs":57000}{}$/,
      );
      expect((await locks.inspect('report')).holders).toEqual([]);
    });

    test('without a secret, `holdfast api` rejects requests for other host names', async () => {
      const request = get(`${url}?name=a`, { headers: { host: 'example.com' } });
      const [response] = await once(request, 'response');
      expect(response.resume().statusCode).toBe(403);
    });
  });
