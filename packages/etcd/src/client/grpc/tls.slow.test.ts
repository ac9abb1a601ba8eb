/** Tests TLS and client certificates on real etcd, including the advice in each error. */
import { copyFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { connect } from 'holdfast';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { Authority } from '#support/servers/certificate-authority.ts';
import { installed } from '#support/servers/daemon.ts';
import { type Etcd, startEtcd } from '#support/servers/etcd.ts';
import { openKv, putKey } from '../../../test/kv/helpers.ts';
import { parseEtcdUrl } from '../config.ts';
import { readHealth } from '../health.ts';
import { EtcdKv } from '../kv.ts';

/** A failed connection is retried until the call times out, so don't wait the default 8 seconds. */
const IMPATIENT = { callTimeout: 2_000 };

describe.skipIf(!installed('etcd', 'openssl'))(
  'with etcd that requires client certificates',
  () => {
    let trusted: Authority;
    let stranger: Authority;
    let etcd: Etcd;
    const fileOf = (name: string, { directory } = trusted): string => join(directory, name);
    const filesFrom = (issuer: Authority): string =>
      `ca=${fileOf('ca.pem')}&cert=${fileOf('c1.pem', issuer)}&key=${fileOf('c1.key', issuer)}`;
    const urlWith = (query: string, host = '127.0.0.1'): string =>
      `etcds://${host}:${etcd.port}?${query}`;

    beforeAll(async () => {
      [trusted, stranger] = [new Authority(), new Authority('stranger')];
      for (const issuer of [trusted, stranger]) issuer.issue('/CN=client');
      trusted.issue('/CN=localhost');
      etcd = await startEtcd({
        scheme: 'https',
        args: [
          ...['--cert-file', fileOf('c2.pem'), '--key-file', fileOf('c2.key')],
          ...['--client-cert-auth', '--trusted-ca-file', fileOf('ca.pem')],
        ],
      });
    });

    afterAll(async () => {
      await etcd?.stop();
      for (const { directory } of [trusted, stranger]) rmSync(directory, { recursive: true });
    });

    test.each(['127.0.0.1', 'localhost'])(
      'locks work at %s with the files in the URL',
      async (host) => {
        await using locks = await connect(urlWith(filesFrom(trusted), host));
        expect(await locks.withLock('a', () => 'held')).toBe('held');
      },
    );

    test('locks work with the certificates in the `tls` option', async () => {
      const tls = { ca: trusted.ca, cert: trusted.read('c1.pem'), key: trusted.read('c1.key') };
      await using locks = await connect(`etcd://127.0.0.1:${etcd.port}`, { backend: { tls } });
      expect(await locks.withLock('a', () => 'held')).toBe('held');
    });

    test("doctor can read etcd's version and clock", async () => {
      const health = await readHealth(urlWith(filesFrom(trusted)));
      expect(health.version).toMatch(/^3\./);
      expect(health.clock).toBeDefined();
    });

    test('each TLS misconfiguration gets an error that says how to fix it', async () => {
      await using plain = await startEtcd();
      const otherName = { ...IMPATIENT, tls: { servername: 'other.example' } };
      await Promise.all([
        expect(openKv(urlWith(''), IMPATIENT)).rejects.toThrow('?ca=FILE'),
        expect(openKv(urlWith(`ca=${fileOf('ca.pem')}`), IMPATIENT)).rejects.toThrow(
          '?cert=FILE&key=FILE',
        ),
        expect(openKv(urlWith(filesFrom(stranger)), IMPATIENT)).rejects.toThrow(
          'one that it trusts',
        ),
        expect(openKv(urlWith(filesFrom(trusted)), otherName)).rejects.toThrow(
          'certificate is valid',
        ),
        expect(openKv(`etcd://127.0.0.1:${etcd.port}`, IMPATIENT)).rejects.toThrow(
          'use an etcds:// URL',
        ),
        expect(openKv(`etcds://127.0.0.1:${plain.port}`, IMPATIENT)).rejects.toThrow('uses TLS'),
      ]);
    });

    test('a new connection uses a rotated certificate once its key has been replaced too', async () => {
      const install = (extension: string, issuer: Authority): void =>
        copyFileSync(fileOf(`c1.${extension}`, issuer), fileOf(`own.${extension}`));
      install('pem', stranger);
      install('key', stranger);
      const config = parseEtcdUrl(urlWith(filesFrom(trusted).replaceAll('c1.', 'own.')));
      install('pem', trusted);
      await expect(EtcdKv.open({ ...config, ...IMPATIENT })).rejects.toThrow('one that it trusts');
      install('key', trusted);
      await using kv = await EtcdKv.open(config);
      expect(await putKey(kv, 'rotated')).toBeGreaterThan(1);
    });
  },
);

test.each([
  ['etcd://a?ca=ca.pem', 'Only etcds://'],
  ['etcds://a?cacert=ca.pem', 'only the ca, cert, and key parameters'],
  ['etcds://a?cert=a.pem', 'both cert and key are required'],
  ['etcds://a?ca=no-such.pem', "no such file or directory, open 'no-such.pem'"],
  ['etcds://a?ca=package.json', 'not in PEM format'],
])('%s is rejected', async (url, text) => {
  const message = expect.stringContaining(text);
  await expect(connect(url)).rejects.toMatchObject({ code: 'invalid-argument', message });
});
