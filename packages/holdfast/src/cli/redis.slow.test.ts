/** Runs the commands against a real Redis server with `CONFIG` disabled, as on managed services. */
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { holdfast, waitForOutput } from '#support/cli.ts';
import { failed, type Output, printed, runCommand } from '#support/commands.ts';
import { temporaryDirectory } from '#support/directory.ts';
import { installed } from '#support/servers/daemon.ts';
import { type Redis, startRedis, startReplica } from '#support/servers/redis.ts';
import { connect } from '../client/client.ts';
import { CONSOLE_HEADER } from '../operator/console/protocol.ts';
import type { Finding } from './doctor/finding.ts';
import { checkRedis } from './doctor/redis.ts';
import { EXIT } from './exit-codes.ts';
import { loadProgram } from './program.ts';

const run = async (...args: string[]): Promise<Output> =>
  await runCommand(await loadProgram(args), args);
const out = async (...args: string[]): Promise<string> => {
  const output = await run(...args);
  expect(output.code, output.said).toBe(0);
  return output.out.trimEnd();
};
const states = (findings: Finding[]) =>
  Object.fromEntries(findings.map(({ check, state }) => [check, state]));

function start(...args: string[]) {
  const started = holdfast(args);
  onTestFinished(async () => {
    started.child.kill();
    await started.ended;
  });
  return started;
}

describe.skipIf(!installed('redis-server'))('on Redis', () => {
  let server: Redis;
  let url: string;
  beforeEach(async () => {
    server = await startRedis({
      password: 'secret',
      args: ['--rename-command', 'CONFIG', 'HIDDEN'],
    });
    url = `redis://default@127.0.0.1:${server.port}`;
    vi.stubEnv('HOLDFAST_URL', url).stubEnv('HOLDFAST_PASSWORD', 'secret');
  });
  afterEach(() => void vi.unstubAllEnvs());
  // Registering the cleanup here makes it run last, after the test's own processes have been
  // stopped.
  beforeEach(() => onTestFinished(() => server.stop()));

  test('the lock commands can take, show, renew, break, and release a lock', async () => {
    const grant = await out('lock', 'take', 'a');
    const token = await out('lock', 'token', grant);
    expect(await out('ls')).toContain(token);
    expect(await out('lock', 'who', 'a')).toContain(token);
    expect((await run('lock', 'take', 'a', '--try')).said).toContain('held by');
    await out('lock', 'renew', grant, '--ttl', '1h');
    await out('lock', 'break', 'a', '--reason', 'hangs');
    await out('lock', 'release', await out('lock', 'take', 'a', '--try'));
    expect(await run('ls')).toEqual({
      ...printed(),
      said: expect.stringContaining('are held in redis://'),
    });
  });

  test('the kv commands can write, read, and delete a value', async () => {
    await out('kv', 'put', 'k', 'v');
    expect(await out('kv', 'get', 'k')).toBe('v');
    await out('kv', 'del', 'k');
    expect((await run('kv', 'get', 'k')).code).toBe(EXIT.free);
  });

  test('run, lead and cron give their commands a token', async () => {
    const program = ['--', 'sh', '-c', 'echo token $HOLDFAST_TOKEN >&2'];
    const runs = [
      ['run', 'a'],
      ['lead', 'b'],
      ['cron', '* * * * * *'],
    ].map((args) => start(...args, ...program));
    for (const each of runs) await waitForOutput(each, /^token \d+/m);
    expect([await runs[0]!.ended, await runs[1]!.ended]).toEqual([0, 0]);
    expect(await out('cron', 'ls')).toContain('* * * * * *');
  });

  test('after data loss, the commands show a lock that has waiters but no holder', async () => {
    const [, address] = await waitForOutput(start('console', '--port', '0'), /console: (\S+)/);
    await using locks = await connect(url, { ttl: '1m', log: () => {} });
    await locks.withLock('a', () => {});
    await server.command('FLUSHALL');
    const onWait = vi.fn();
    locks.acquire('a', { onWait }).catch(() => {});
    await vi.waitFor(
      () => expect(onWait).toHaveBeenCalledWith({ holder: undefined, ahead: 0 }),
      10_000,
    );
    expect(await out('ls')).toMatch(/a +lock +- +none +1/);
    expect(await out('lock', 'who', 'a')).toMatch(/HOLDER\nwaits .*$/);
    expect((await run('lock', 'take', 'a', '--try')).said).toContain('no locks will be granted');
    const answer = await fetch(`${address}?api=overview&queues`, {
      headers: { [CONSOLE_HEADER]: '1' },
    });
    expect(await answer.json()).toMatchObject({
      queues: [{ name: 'a', holders: [], waiters: [{}] }],
    });
  });

  test('copy moves a store to Redis and back, and prints the backend ID to add to the URL', async () => {
    const [first, last] = [temporaryDirectory(), temporaryDirectory()];
    await out('kv', 'put', 'k', 'v', '--url', first);
    const before = Number(
      await out('lock', 'token', await out('lock', 'take', 'a', '--url', first)),
    );
    const [query] = /\?backendId=\w+/.exec(await out('store', 'copy', first, url))!;
    expect((await run('ls')).said).toContain(query);
    expect(Number(await out('lock', 'token', 'a', '--url', url + query))).toBeGreaterThan(before);
    expect(await out('store', 'copy', url + query, last)).toBe('Copied 1 record and 1 holder.');
    expect(await out('kv', 'get', 'k', '--url', last)).toBe('v');
  });

  test('advance raises the tokens, and adopt changes the backend ID', async () => {
    await out('store', 'advance', '--above', String(2 ** 47));
    expect(await out('store', 'adopt', url, 'shop')).toContain('?backendId=shop');
    const grant = await out('lock', 'take', 'a', '--url', `${url}?backendId=shop`);
    expect(grant).toContain('"shop"');
    expect(Number(await out('lock', 'token', grant))).toBeGreaterThan(2 ** 47);
  });

  test('doctor says what can be lost', async () => {
    expect(states(JSON.parse(await out('doctor', '--json')))).toMatchObject({
      clock: 'ok',
      memory: 'ok',
      persistence: 'warning',
      replicas: 'ok',
      'backend ID': 'warning',
    });
    expect(states(await checkRedis(`${url}?replicas=1`)).replicas).toBe('fault');
    await using _replica = await startReplica(server);
    await server.command(
      'HIDDEN',
      'SET',
      'maxmemory',
      '1gb',
      'maxmemory-policy',
      'allkeys-lru',
      'appendonly',
      'yes',
    );
    expect(states(await checkRedis(`${url}?backendId=shop`))).toMatchObject({
      memory: 'fault',
      persistence: 'ok',
      replicas: 'warning',
      'backend ID': 'ok',
    });
    await server.command('HIDDEN', 'SET', 'maxmemory-policy', 'noeviction', 'maxmemory', 1);
    expect(states(JSON.parse((await run('doctor', '--json')).out))).toMatchObject({
      memory: 'warning',
      locks: 'fault',
    });
  });

  test('backup rejects a Redis URL and suggests copy instead', async () => {
    expect(await run('store', 'backup', join(temporaryDirectory(), 'file'))).toEqual(
      failed(EXIT.usage, 'holdfast store copy'),
    );
  });
});
