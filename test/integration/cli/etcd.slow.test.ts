/** Runs the CLI's commands against real etcd. */
import { execFileSync } from 'node:child_process';
import { describe, expect, onTestFinished, test } from 'vitest';
import { failed, type Output, openTestStore, printed, runCommand } from '#support/commands.ts';
import { temporaryDirectory } from '#support/directory.ts';
import { installed } from '#support/servers/daemon.ts';
import { etcdVersion, startEtcd } from '#support/servers/etcd.ts';
import { versionWarning } from '../../../packages/etcd/src/client/versions.ts';
import { EXIT } from '../../../packages/holdfast/src/cli/exit-codes.ts';
import { runProgram } from '../../../packages/holdfast/src/cli/program.ts';
import { tokenByClock } from '../../../packages/holdfast/src/model/new-epoch.ts';
import { locate } from '../../../scripts/packages.mjs';

const AHEAD = 2 ** 47;
const BACKEND_ID = '5f0c93b1a4e7d260';

const holdfast = (...args: string[]): Promise<Output> => runCommand({ run: runProgram }, args);

async function openEtcd(...args: string[]) {
  const etcd = await startEtcd({ args });
  onTestFinished(() => etcd.stop());
  const { url, connectAs } = await openTestStore(`etcd://127.0.0.1:${etcd.port}`);
  const run = (...words: string[]) => holdfast(...words, '--url', url);
  const put = (key: string, value: Uint8Array) =>
    execFileSync(locate('etcdctl')!, ['--endpoints', etcd.url, 'put', key], {
      input: value,
      stdio: 'pipe',
    });
  return { url, run, put, locks: await connectAs('ann') };
}

describe.skipIf(!installed('etcd', 'etcdctl'))('on etcd', () => {
  test("doctor reports a healthy server's clock", async () => {
    const { code, out } = await (await openEtcd()).run('doctor');
    expect(out).toMatch(/^ok +clock +in sync with the server$/m);
    expect(out).not.toMatch(/^\w+ +store /m);
    expect(code).toBe(0);
  });

  test("doctor reports etcd's version, and warns if we don't recommend it", async () => {
    const { out } = await (await openEtcd()).run('doctor', '--json');
    const advice = versionWarning(etcdVersion());
    expect(JSON.parse(out)).toContainEqual({
      check: 'version',
      state: advice ? 'warning' : 'ok',
      text: `etcd ${etcdVersion()}`,
      advice,
    });
  });

  test('doctor explains what to do when etcd is full', async () => {
    const { run, put } = await openEtcd('--quota-backend-bytes', '1000000');
    expect(() => put('large', Buffer.alloc(1_200_000, 'x'))).toThrow('space exceeded');
    const { out } = await run('doctor');
    expect(out).toMatch(/^warning +store +etcd has run out of space$/m);
    expect(out).toContain('etcdctl alarm disarm');
  });

  test('locks still work after `store advance` raises the tokens', async () => {
    const { run } = await openEtcd();
    expect(await run('store', 'advance', `--above=${AHEAD}`)).toMatchObject({ code: 0 });
    const grant = (await run('lock', 'take', 'deploy')).out.trimEnd();
    expect(Number((await run('lock', 'token', 'deploy')).out)).toBeGreaterThan(AHEAD);
    expect(await run('lock', 'renew', grant, '--ttl=5m')).toEqual(printed());
    expect(await run('lock', 'release', grant)).toEqual(printed());
    expect((await run('lock', 'who', 'deploy')).code).toBe(EXIT.free);
  });

  test('ls finds a lock among a thousand other keys, and break releases it', async () => {
    const { run, locks } = await openEtcd();
    for (let batch = 0; batch < 20; batch++) {
      await locks.transact((transaction) => {
        for (let i = 0; i < 50; i++) transaction.put(`a${batch}-${i}`, 'v');
      });
    }
    await locks.acquire('z');
    expect(JSON.parse((await run('ls', '--json')).out)).toMatchObject([{ name: 'z' }]);
    expect(await run('lock', 'break', 'z', '--reason', 'test')).toEqual(printed());
    expect((await run('lock', 'who', 'z')).code).toBe(EXIT.free);
  });

  test('`store adopt` raises the tokens to a value derived from the clock, or to --above', async () => {
    const { url, locks } = await openEtcd();
    const byClock = tokenByClock(Date.now());
    expect((await locks.backend.status()).lastToken).toBeLessThan(byClock);
    const { out } = await holdfast('store', 'adopt', url, BACKEND_ID);
    expect(out).toContain(`now has the backend ID ${BACKEND_ID}`);
    expect((await locks.backend.status()).lastToken).toBeGreaterThanOrEqual(byClock);
    const adopted = await holdfast('store', 'adopt', url, BACKEND_ID, `--above=${AHEAD}`, '--json');
    expect(JSON.parse(adopted.out).backendId).toBe(BACKEND_ID);
    expect(JSON.parse(adopted.out).above).toBeGreaterThanOrEqual(AHEAD);
  });

  test('copy transfers records, holders, and tokens to etcd, to another etcd, and back', async () => {
    const source = await openTestStore();
    const ann = await source.connectAs('ann');
    await ann.transact((transaction) => transaction.put('config', 'kept'));
    const { token } = await ann.acquire('held');
    const urls = [source.url, (await openEtcd()).url, (await openEtcd()).url, temporaryDirectory()];
    for (const [i, to] of urls.slice(1).entries()) {
      const copied = await holdfast('store', 'copy', urls[i]!, to);
      expect(copied).toEqual(printed('Copied 1 record and 1 holder.\n'));
      expect(await holdfast('kv', 'get', 'config', '--url', to)).toEqual(printed('kept'));
      const { out } = await holdfast('lock', 'token', 'held', '--url', to);
      expect(Number(out)).toBeGreaterThan(token);
    }
  });

  test("copy rejects another client's binary value instead of corrupting it", async () => {
    const { url, put } = await openEtcd();
    put('binary', Uint8Array.of(0xff));
    expect(await holdfast('store', 'copy', url, temporaryDirectory())).toEqual(
      failed(EXIT.usage, 'etcdctl snapshot save'),
    );
  });
});
