/** Tests that commands and clients load the CA and client certificate specified in their URL. */
import { copyFileSync, rmSync } from 'node:fs';
import { join, relative } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { Authority } from '../../../../test/support/servers/certificate-authority.ts';
import { installed } from '../../../../test/support/servers/daemon.ts';
import { type Etcd, startEtcd } from '../../../../test/support/servers/etcd.ts';
import {
  holdfast,
  MAIN,
  type Serving,
  serving,
} from '../../../../test/support/servers/holdfast.ts';
import { openBackend } from '../../../holdfast/src/backend/open.ts';
import { connect } from '../../../holdfast/src/client/client.ts';
import { fetchSigningKeys } from '../../../holdfast/src/guard/signed-tokens/fetched-signing-keys.ts';
import { readClock } from '../../src/cli/stores.ts';
import { parseEtcdUrl } from '../../src/kv/etcd/config.ts';
import { connect as connectHttp2 } from '../../src/wire/net/client/client.ts';

// Processes start slowly on a busy machine.
vi.setConfig({ testTimeout: 180_000 });

describe.skipIf(!installed('openssl') || !installed('etcd'))('client certificates', () => {
  let authority: Authority;
  let stranger: Authority;
  let server: Serving;
  let etcd: Etcd;
  const at = (name: string, { directory } = authority): string =>
    relative('.', join(directory, name));
  const files = (from = authority): string =>
    `ca=${at('ca.pem')}&cert=${at('c1.pem', from)}&key=${at('c1.key', from)}`;
  const urlOf = ({ port }: { port: number }, query = files()): string =>
    `etcds://127.0.0.1:${port}?${query}`;

  async function succeeds(...args: string[]): Promise<void> {
    const run = holdfast(args);
    expect(await run.ended, run.stderr()).toBe(0);
  }

  beforeAll(async () => {
    [authority, stranger] = [new Authority(), new Authority('stranger')];
    for (const one of [authority, stranger]) one.issue('/CN=ann');
    authority.issue('/CN=localhost');
    const [cert, key, ca] = [at('c2.pem'), at('c2.key'), at('ca.pem')];
    server = await serving([
      '--store',
      at('data'),
      '--cert',
      cert,
      '--key',
      key,
      '--client-ca',
      ca,
    ]);
    const full = (name: string): string => join(authority.directory, name);
    const own = ['--cert-file', full('c2.pem'), '--key-file', full('c2.key')];
    etcd = await startEtcd({
      scheme: 'https',
      args: [...own, '--client-cert-auth', '--trusted-ca-file', full('ca.pem')],
    });
  });

  afterAll(async () => {
    server?.child.kill('SIGKILL');
    await Promise.all([server?.ended, etcd?.stop()]);
    for (const { directory } of [authority, stranger]) rmSync(directory, { recursive: true });
  });

  test('a store is saved, copied to etcd, and served from there', async () => {
    await succeeds('kv', 'put', 'theme', 'dark', '--url', urlOf(server));
    await succeeds('store', 'backup', at('backup'), '--from', urlOf(server));
    await succeeds('store', 'copy', urlOf(server), urlOf(etcd));
    const gateway = await serving(['--store', urlOf(etcd)]);
    onTestFinished(() => void gateway.child.kill('SIGKILL'));
    await succeeds('kv', 'get', 'theme', '--url', `etcd://127.0.0.1:${gateway.port}`);
    await using locks = await connect(urlOf(etcd));
    expect(await locks.withLock('a', () => 'held')).toBe('held');
  });

  test('a command under a lock finds the files in HOLDFAST_URL, in any directory', async () => {
    const inner = `mkdir -p "$0" && cd "$0" && '${process.execPath}' '${MAIN}' lock who a`;
    const deep = at('a/b/c/d/e/f/g/h');
    await succeeds('run', 'a', '--url', urlOf(server), '--', 'sh', '-c', inner, deep);
  });

  test('the signing keys and the clock are read over HTTPS', async () => {
    const keys = (query?: string) =>
      fetchSigningKeys(urlOf(server, query).replace('etcds', 'https'), { timeout: 60_000 });
    expect((await keys()).verifiers.size).toBeGreaterThan(0);
    await expect(keys('')).rejects.toThrow('?ca=FILE');
    await expect(keys(`ca=${at('ca.pem')}`)).rejects.toThrow('?cert=FILE&key=FILE');
    expect(await readClock(urlOf(server))).toBeDefined();
  });

  test.each(['holdfast', 'etcd'])('the error says what is missing for %s', async (name) => {
    const open = (query: string) => openBackend(urlOf(name === 'etcd' ? etcd : server, query));
    await Promise.all([
      expect(open('')).rejects.toThrow('?ca=FILE'),
      expect(open(`ca=${at('ca.pem')}`)).rejects.toThrow('?cert=FILE&key=FILE'),
      expect(open(files(stranger))).rejects.toThrow('one that it trusts'),
    ]);
  });

  test('a new connection uses a renewed certificate, once its key is there', async () => {
    const install = (ending: string, from: Authority): void =>
      copyFileSync(at(`c1.${ending}`, from), at(`own.${ending}`));
    install('pem', stranger);
    install('key', stranger);
    const { tls } = parseEtcdUrl(urlOf(server, files().replaceAll('c1.', 'own.')));
    const open = () => connectHttp2({ port: server.port, tls: tls! });
    install('pem', authority);
    await expect(open()).rejects.toThrow('one that it trusts');
    install('key', authority);
    await (await open()).close();
  });
});

test.each([
  ['etcd://a?ca=ca.pem', 'Only etcds://'],
  ['etcds://a?cacert=ca.pem', 'only the ca, cert, and key parameters'],
  ['etcds://a?cert=a.pem', 'both cert and key are required'],
  ['etcds://a?ca=no-such.pem', "no such file or directory, open 'no-such.pem'"],
  ['etcds://a?ca=package.json', 'not in PEM format'],
])('%s is refused', async (url, text) => {
  const message = expect.stringContaining(text);
  await expect(connect(url)).rejects.toMatchObject({ code: 'invalid-argument', message });
});
