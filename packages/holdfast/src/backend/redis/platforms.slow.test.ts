/** Tests servers that restrict `INFO` or scripting, as managed services do. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { Redis as IoRedis } from 'ioredis';
import { describe, expect, onTestFinished, test } from 'vitest';
import { runCommand } from '#support/commands.ts';
import { lockRequest, SESSION } from '#support/directory.ts';
import { freePort, installed } from '#support/servers/daemon.ts';
import { countPaths, type Redis, startRedis } from '#support/servers/redis.ts';
import {
  REDIS_PLATFORMS,
  type Restrictions,
  startRestricted,
} from '#support/servers/redis-platforms.ts';
import { SOURCE_FLAGS } from '../../../../../scripts/source.mjs';
import type { Clock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { loadProgram } from '../../cli/program.ts';
import { connect } from '../../client/client.ts';
import { guardRedis } from '../../guard/redis/index.ts';
import Redlock from '../../integrations/redlock/index.ts';
import { open } from './open.ts';

const restricted = (name: string, restrictions: Restrictions, refusal?: RegExp) => ({
  name,
  refusal,
  start: () => startRestricted(restrictions),
});
const SERVERS = [
  ...REDIS_PLATFORMS,
  restricted('no INFO', { without: 'INFO' }),
  restricted('no run_id', { changeInfo: `text = text:gsub('run_id', 'other')` }),
  restricted('no EVAL', { without: 'EVAL EVALSHA' }, /EVAL.*Enable it|must allow EVAL/),
];
const WITHOUT_ID = ['Redis Cloud', 'Upstash', 'no INFO'];
/** The `limited` user can run everything except `INFO`, even after a restart. */
const TWO_USERS = { args: '--user limited on >secret ~* &* +@all -info'.split(' ') };

const limitedUrl = ({ url }: Redis): string => url.replace('//', '//limited:secret@');
const refused = (text: RegExp) => ({ code: 'unsupported', message: expect.stringMatching(text) });

function createClient(url: string): IoRedis {
  // The ioredis ready check fails on a server that doesn't support INFO.
  const client = new IoRedis(url, { enableReadyCheck: false }).on('error', () => {});
  onTestFinished(() => client.disconnect());
  return client;
}

async function countRefusals(server: Redis): Promise<number> {
  const entries = (await server.command('ACL', 'LOG')) as [string, number][];
  return entries.reduce((sum, [, count]) => sum + count, 0);
}

test('rejects an HTTP-based client or URL with an error that names it', async () => {
  const client = { eval() {}, evalsha() {} } as never;
  const text = /@upstash\/redis.*rediss:/;
  await expect(connect(client)).rejects.toMatchObject(refused(text));
  await expect(guardRedis(client)).rejects.toMatchObject(refused(text));
  expect(() => new Redlock([client])).toThrow(text);
  await expect(connect('https://shop.upstash.io')).rejects.toThrow('rediss://');
});

describe.skipIf(!installed('redis-server'))('a restricted Redis', () => {
  test.for(SERVERS.filter(({ refusal }) => !refusal))(
    '$name: locks, the guard, redlock, and doctor all work',
    async ({ name, start }) => {
      await using server = await start();
      const warnings: string[] = [];
      await using locks = await connect(server.url, {
        log: (_, text, { isAboutSetup }) => isAboutSetup && warnings.push(text),
      });
      const client = createClient(server.url);
      const [guard, redlock] = [await guardRedis(client, { lock: 'a' }), new Redlock([client])];
      const write = (grant: unknown) =>
        guard.withFence(String(grant), (redis) => redis.run([['INCR', '{a}']]));
      const old = await redlock.acquire(['a'], 60_000);
      const oldText = String(old);
      await locks.withLock('a', write, { onWait: () => void old.release() });
      await expect(write(oldText)).rejects.toMatchObject({ code: 'stale-token' });
      await redlock.quit();

      const risk = /two holders.*guards still reject/s;
      expect(warnings).toEqual(WITHOUT_ID.includes(name) ? [expect.stringMatching(risk)] : []);
      expect(warnings.join().includes('maxmemory-policy')).toBe(name === 'no INFO');
      const { code, out } = await runCommand(await loadProgram(['doctor']), [
        'doctor',
        '--url',
        server.url,
      ]);
      expect(code, out).toBe(0);
      expect(out).not.toContain('undefined');
      expect(risk.test(out)).toBe(WITHOUT_ID.includes(name));
    },
  );

  test.for(SERVERS.filter(({ refusal }) => refusal))(
    '$name: opening fails with an error that suggests a fix',
    async ({ refusal, start }) => {
      await using server = await start();
      const [client, error] = [createClient(server.url), refused(refusal!)];
      await expect(connect(server.url)).rejects.toMatchObject(error);
      await expect(guardRedis(client)).rejects.toMatchObject(error);
      await expect(new Redlock([client]).acquire(['a'], 1_000)).rejects.toMatchObject(error);
    },
  );

  test('scripts without cmsgpack are rejected', async () => {
    await using server = await startRestricted({ prelude: 'local cmsgpack' });
    await expect(connect(server.url)).rejects.toMatchObject(refused(/cmsgpack.*Valkey/));
  });

  test('clients with and without permission for INFO can share locks without adding to the ACL log', async () => {
    await using server = await startRedis(TWO_USERS);
    await using limited = await connect(limitedUrl(server));
    const { epoch } = await limited.backend.status();
    await using full = await connect(server.url);
    const refusals = await countRefusals(server);
    for (let round = 0; round < 50; round++)
      for (const locks of [limited, full]) await locks.withLock('a', () => {});
    expect((await countPaths(server)).short).toBeGreaterThan(150);
    expect(await countRefusals(server)).toBe(refusals);
    expect((await full.backend.status()).epoch).toBe(epoch);
  });

  test('a client with INFO detects a restart even if a client without INFO connected first', async () => {
    await using server = await startRedis({ ...TWO_USERS, appendFsync: 'always' });
    const readEpoch = async (url: string) => {
      await using backend = await open(url);
      return (await backend.status()).epoch;
    };
    const epoch = await readEpoch(server.url);
    await using _restarted = await server.kill().then(server.restart);
    expect(await readEpoch(limitedUrl(server))).toBe(epoch);
    expect(await readEpoch(server.url)).not.toBe(epoch);
  });

  test('a session survives losing permission for INFO', async () => {
    await using server = await startRedis();
    let skippedMs = 0;
    const clock: Clock = {
      ...systemClock,
      now: () => systemClock.now() + skippedMs,
      wakeAt: (atMs, ...rest) => systemClock.wakeAt(atMs - skippedMs, ...rest),
    };
    await using backend = await open(server.url, { clock });
    const { id } = await backend.open(SESSION);
    await server.command('ACL', 'SETUSER', 'default', '-info');
    for (let round = 0; round < 5; round++) await backend.renew(id);
    expect(await countRefusals(server)).toBe(1);
    await server.command('ACL', 'SETUSER', 'default', '+info');
    await server.command('CONFIG', 'RESETSTAT');
    skippedMs = 3_600_000;
    for (let round = 0; round < 5; round++) await backend.renew(id);
    expect(await server.command('INFO', 'commandstats')).toContain('_info:calls=5,');
  });

  test('clients with default settings warn once per process', async () => {
    await using server = await startRedis(TWO_USERS);
    const program = `import { connect } from 'holdfast';
      for (const _ of [1, 2]) await connect('${limitedUrl(server)}');`;
    const args = [...SOURCE_FLAGS, '--input-type=module', '-e', program];
    const { stderr } = await promisify(execFile)(process.execPath, args, { timeout: 30_000 });
    expect(stderr.match(/HOLDFAST_REDIS_INFO.*two holders/g)).toHaveLength(1);
  });

  test("without a logger, the backend, redlock, and the guard each warn once that INFO isn't allowed", async () => {
    await using server = await startRedis();
    const program = `
      import { Redis } from 'ioredis';
      import { connect } from 'holdfast';
      import { guardRedis } from 'holdfast/guard/redis';
      import Redlock from 'holdfast/redlock';
      const [locks, client] = [await connect('${server.url}'), new Redis('${server.url}')];
      await client.acl('SETUSER', 'default', '-info');
      for (const name of ['a', 'b']) {
        await locks.withLock(name, () => {});
        await new Redlock([client]).using([name], 60000, async () => {});
        await guardRedis(client);
      }
      client.disconnect();`;
    const args = [...SOURCE_FLAGS, '--input-type=module', '-e', program];
    const { stderr } = await promisify(execFile)(process.execPath, args, { timeout: 30_000 });
    expect(stderr.match(/HOLDFAST_REDIS_INFO.*/g)).toEqual(
      [
        /two holders.*allow INFO\.$/,
        /two holders.*maxmemory-policy/,
        /: This Redis server doesn't report/,
      ].map((text) => expect.stringMatching(text)),
    );
  });

  test.for([{ ...lockRequest('b'), id: 2 }, { type: 'release', id: 1 } as const])(
    "a session can't be renewed if Redis lost its last $type operation in an undetected restart",
    async (operation) => {
      await using server = await startRedis(TWO_USERS);
      await using backend = await open(limitedUrl(server));
      const [{ id: session }, control] = [await backend.open(SESSION), await backend.open(SESSION)];
      await backend.apply({ session, number: 1, operations: [lockRequest('a')] });
      await backend.apply({ session: control.id, number: 1, operations: [lockRequest('c')] });
      await server.command('SAVE');
      await backend.apply({ session, number: 2, operations: [operation] });
      await using _restarted = await server.kill().then(server.restart);
      // A new client issues a higher token, which hides the fact that Redis has lost data.
      await using rival = await connect(limitedUrl(server));
      expect(await rival.tryAcquire('b')).toBeDefined();
      await backend.renew(control.id);
      await expect(backend.renew(session)).rejects.toMatchObject({ code: 'session-lost' });
    },
  );

  test('without INFO, a primary that has become a replica stops granting and renewing locks', async () => {
    await using server = await startRedis(TWO_USERS);
    await using backend = await open(limitedUrl(server));
    const { id: session } = await backend.open(SESSION);
    await backend.apply({ session, number: 1, operations: [lockRequest('a')] });
    await server.command('REPLICAOF', '127.0.0.1', await freePort());
    const operations = [{ ...lockRequest('b'), id: 2 }];
    await expect(backend.apply({ session, number: 2, operations })).rejects.toThrow('READONLY');
    await expect(backend.renew(session)).rejects.toMatchObject({ code: 'unavailable' });
  });
});
