/**
 * Tests TLS on every listener: certificates, host names, revocation, and connections without TLS.
 */

import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { rmSync, writeFileSync } from 'node:fs';
import { request } from 'node:https';
import { connect } from 'node:net';
import { join } from 'node:path';
import { type ConnectionOptions, connect as connectTls } from 'node:tls';
import { promisify } from 'node:util';
import { Client, credentials } from '@grpc/grpc-js';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { locate } from '../../../../scripts/packages.mjs';
import { Authority } from '../../../../test/support/servers/certificate-authority.ts';
import { type Serving, serving } from '../../../../test/support/servers/holdfast.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { deferred } from '../../../holdfast/src/base/deferred.ts';
import { tlsFrom } from '../../../holdfast/src/cli/files/tls-files.ts';
import { connect as connectClient } from '../../../holdfast/src/client/client.ts';
import { followCertificates } from '../../src/cli/serve/certificates.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import { openKv } from '../../src/kv/open.ts';
import { deleteUser } from '../../src/server/access/users.ts';
import { AuthService, KVService, LeaseService } from '../../src/wire/messages/methods.ts';
import type { GrpcClient } from '../../src/wire/net/client/grpc-client.ts';
import { refusedCall, ServerFixture } from './server-fixture.ts';

const HTTP1_GREETING = 'GET /health HTTP/1.1\r\nhost: localhost\r\n\r\n';
/** The preface, and empty settings. */
const HTTP2_GREETING = 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0';
const READ = { key: utf8('a') };

describe.skipIf(!locate('openssl'))('TLS (openssl makes the certificates)', () => {
  let authority: Authority;
  let own: { cert: string; key: string };
  let ann: { cert: string; key: string };

  beforeAll(() => {
    authority = new Authority();
    own = authority.issue('/CN=localhost');
    ann = authority.issue('/CN=ann');
  });

  afterAll(() => rmSync(authority.directory, { recursive: true, force: true }));

  test('access control cannot be turned off if nothing else keeps other machines out', async () => {
    // It counts as public, but only this machine can reach it.
    const listen = { host: '::ffff:127.0.0.1', port: 0 };
    await using fixture = await ServerFixture.openWithAccessControl({ listen, tls: own });
    const root = await fixture.as('root', { tls: { ca: authority.ca } });
    const refused = root.unary(AuthService.AuthDisable, {});
    await expect(refused).rejects.toThrow("Can't turn off access control");
    expect((await root.unary(AuthService.AuthStatus, {})).enabled).toBe(true);
  });

  const mutual = (crl?: string): object => ({
    ...own,
    ca: authority.ca,
    requestCert: true,
    rejectUnauthorized: true,
    ...(crl === undefined ? {} : { crl }),
  });
  const trusting = (more: ConnectionOptions = {}): ConnectionOptions => ({
    ca: authority.ca,
    servername: 'localhost',
    ...more,
  });
  const reads = async (client: GrpcClient): Promise<boolean> => {
    const said = await client.unary(KVService.Range, READ).then(
      () => true,
      () => false,
    );
    client.destroy();
    return said;
  };
  const health = (port: number, more: object): Promise<boolean> =>
    new Promise((resolve) => {
      const options = { host: '127.0.0.1', port, path: '/health', agent: false, ...trusting() };
      const sent = request({ ...options, ...more }, (response) => {
        response.resume();
        resolve(response.statusCode === 200);
      });
      sent.on('error', () => resolve(false));
      sent.end();
    });

  test('a page that came without TLS is refused as another origin', async () => {
    await using fixture = await ServerFixture.open({ tls: own });
    const { port } = fixture.server;
    const host = `localhost:${port}`;
    const from = (origin: string): Promise<boolean> => health(port, { headers: { host, origin } });
    expect(await from(`https://${host}`)).toBe(true);
    expect(await from(`http://${host}`)).toBe(false);
  });

  test('a client cannot show another certificate in a second handshake', async () => {
    await using fixture = await ServerFixture.open({ tls: mutual() });
    const options = {
      host: '127.0.0.1',
      port: fixture.server.port,
      maxVersion: 'TLSv1.2',
    } as const;
    const socket = connectTls({ ...options, ...trusting(ann) }).resume();
    await once(socket, 'secureConnect');
    const outcome = await new Promise((resolve) => {
      socket.on('error', ({ code }: NodeJS.ErrnoException) => resolve(code));
      socket.on('end', () => resolve('closed'));
      socket.renegotiate({}, () => resolve('accepted'));
    });
    socket.destroy();
    // An alert would leave the connection open for further attempts, which cost time and memory.
    expect(outcome).toBe('closed');
  });

  test.each<[string, ConnectionOptions]>([
    ['TLS 1.3 with a second ClientHello', { ecdhCurve: 'X25519:P-256' }],
    ['TLS 1.2', { maxVersion: 'TLSv1.2' }],
    ['TLS 1.2 with the longest Finished', { maxVersion: 'TLSv1.2', ciphers: 'ECDHE+AES+SHA384' }],
  ])('%s is not taken for a renegotiation', async (_, options) => {
    const tls = { ...mutual(), ecdhCurve: 'P-256', ciphers: 'HIGH' };
    await using fixture = await ServerFixture.open({ tls });
    expect(await health(fixture.server.port, { ...ann, ...options })).toBe(true);
  });

  test('a certificate with the wrong name is refused', async () => {
    const wrong = authority.issue('/CN=other.example', 'DNS:other.example');
    await using fixture = await ServerFixture.open({ tls: wrong });
    expect(await reads(fixture.client({ tls: trusting() }))).toBe(false);
    const named = trusting({ servername: 'other.example' });
    expect(await reads(fixture.client({ tls: named }))).toBe(true);
  });

  test('no configuration falls back to plain text in silence: either side alone gets nowhere', async () => {
    await using secure = await ServerFixture.open({ tls: own });
    await using plain = await ServerFixture.open();
    expect(await reads(secure.client({ deadlineMs: 2_000 }))).toBe(false);
    expect(await reads(plain.client({ tls: trusting(), deadlineMs: 2_000 }))).toBe(false);
  });

  test('a revoked certificate is refused on every listener', async () => {
    const lost = authority.issue('/CN=lost');
    const crl = authority.revoke(lost.cert);
    const path = join(authority.directory, 'server.sock');
    await using tcp = await ServerFixture.open({ tls: mutual(crl) });
    await using unix = await ServerFixture.open({ tls: mutual(crl), listen: { path } });
    for (const [certificate, good] of [
      [ann, true],
      [lost, false],
    ] as const) {
      const tls = trusting(certificate);
      expect(await reads(tcp.client({ tls }))).toBe(good);
      expect(await reads(unix.client({ tls, path }))).toBe(good);
      expect(await health(tcp.server.port, certificate)).toBe(good);
    }
    expect(await reads(tcp.client({ tls: trusting() }))).toBe(false);
    expect(await health(tcp.server.port, {})).toBe(false);
  });

  /** One server for all tests of the command line, because starting a process takes seconds. */
  const startCommandLine = async (): Promise<{ run: Serving; lost: typeof own }> => {
    const lost = authority.issue('/CN=lost for DER');
    authority.revoke(lost.cert);
    const at = (name: string): string => join(authority.directory, name);
    const run = await serving([
      ...['--store', 'memory:', '--cert', at('c1.pem'), '--key', at('c1.key')],
      ...['--client-ca', at('ca.pem'), '--client-crl', at('list.der')],
      ...['--ciphers', 'ECDHE-ECDSA-AES256-GCM-SHA384'],
    ]);
    return { run, lost };
  };
  let commandLine: ReturnType<typeof startCommandLine> | undefined;
  afterAll(async () => (await commandLine)?.run.child.kill('SIGKILL'));

  test('the command line takes a revocation list as DER, as etcd does', async () => {
    commandLine ??= startCommandLine();
    const { run, lost } = await commandLine;
    expect(await health(run.port, ann)).toBe(true);
    expect(await health(run.port, lost)).toBe(false);
  });

  test('the command line takes the ciphers of TLS 1.2', async () => {
    commandLine ??= startCommandLine();
    const { run } = await commandLine;
    const asks = (ciphers: string): Promise<boolean> =>
      health(run.port, { ...ann, ciphers, maxVersion: 'TLSv1.2' });
    expect(await asks('ECDHE-ECDSA-AES256-GCM-SHA384')).toBe(true);
    expect(await asks('ECDHE-ECDSA-AES128-GCM-SHA256')).toBe(false);
  });

  test('a revocation list and a certificate are replaced without a restart', async () => {
    const lost = authority.issue('/CN=lost too');
    await using fixture = await ServerFixture.open({ tls: mutual(authority.revoke(undefined)) });
    const tls = trusting(lost);
    expect(await reads(fixture.client({ tls }))).toBe(true);
    fixture.server.reload(mutual(authority.revoke(lost.cert)) as never);
    expect(await reads(fixture.client({ tls }))).toBe(false);
    expect(await reads(fixture.client({ tls: trusting(ann) }))).toBe(true);
    const renewed = authority.issue('/CN=new', 'DNS:renewed.example');
    fixture.server.reload({ ...mutual(), ...renewed } as never);
    const named = trusting({ ...ann, servername: 'renewed.example' });
    expect(await reads(fixture.client({ tls: named }))).toBe(true);
  });

  test('a revocation list that has expired refuses all clients, and the log has the reason', async () => {
    const crl = authority.revoke(undefined, ['20260101000000Z', '20260102000000Z']);
    await using fixture = await ServerFixture.open({ tls: mutual(crl) });
    expect(await reads(fixture.client({ tls: trusting(ann) }))).toBe(false);
    const logged = (): string => fixture.logged.join('\n');
    const line = '"TLS handshake failed",{"reason":"CRL_HAS_EXPIRED","address":"127.0.0.1"}';
    await expect.poll(logged, { timeout: 10_000 }).toContain(line);
  });

  test.each(['TLSv1.2', 'TLSv1.3'] as const)(
    'a client certificate is checked for each connection, even with %s',
    async (maxVersion) => {
      await using fixture = await ServerFixture.open({ tls: mutual() });
      const { port } = fixture.server;
      const isReused = async (session?: Buffer): Promise<[boolean, Buffer | undefined]> => {
        let next: Buffer | undefined;
        const socket = connectTls({ port, session, maxVersion, ...trusting(ann) });
        let isSessionReused = true;
        socket.once('secureConnect', () => {
          isSessionReused = socket.isSessionReused();
        });
        socket.on('session', (made) => {
          next = made;
        });
        socket.end('GET /health HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n').resume();
        await once(socket, 'close');
        return [isSessionReused, next];
      };
      const [, session] = await isReused();
      expect((await isReused(session))[0]).toBe(false);
      fixture.server.reload(mutual());
      const [, later] = await isReused();
      expect((await isReused(later))[0]).toBe(false);
    },
  );

  test('a file can have the revocation lists of several authorities', async () => {
    const other = new Authority('other authority');
    const { ca } = other;
    const [good, lost] = [other.issue('/CN=good'), other.issue('/CN=lost')];
    const at = (name: string): string => join(other.directory, name);
    writeFileSync(at('both.pem'), authority.ca + ca);
    writeFileSync(at('both.crl'), authority.revoke(undefined) + other.revoke(lost.cert));
    const files = { cert: at('c1.pem'), key: at('c1.key'), clientCa: at('both.pem') };
    const tls = tlsFrom({ ...files, clientCrl: at('both.crl') });
    rmSync(other.directory, { recursive: true });
    await using fixture = await ServerFixture.open({ tls });
    const asks = (client: typeof own): Promise<boolean> =>
      health(fixture.server.port, { ...client, ca });
    expect([await asks(ann), await asks(good), await asks(lost)]).toEqual([true, true, false]);
  });

  test('a connection that is closed before its handshake is not logged', async () => {
    await using fixture = await ServerFixture.open({ tls: own });
    const closed = connect(fixture.server.port, '127.0.0.1').end().resume();
    await once(closed, 'close');
    await expect.poll(() => fixture.server.metrics!.render()).toContain('holdfast_connections 0');
    expect(fixture.logged.join('\n')).not.toContain('handshake');
  });

  // The years before 2050 have two digits in a certificate.
  test.each([2026, 2060])('warns before and after a revocation list of %i expires', (year) => {
    const crl = join(authority.directory, 'short.crl');
    const period = [`${year}0101000000Z`, `${year}0101000140Z`] as const;
    writeFileSync(crl, authority.revoke(undefined, period));
    const at = (name: string): string => join(authority.directory, name);
    const files = { cert: at('ca.pem'), key: at('ca.key'), clientCa: at('ca.pem') };
    const clock = new ManualClock({ wallMs: Date.UTC(year) });
    const warnings: string[] = [];
    const stop = followCertificates(
      { ...files, clientCrl: crl },
      tlsFrom({ ...files, clientCrl: crl }),
      clock,
      { onChange: () => {}, onError: () => {}, onExpiry: (warning) => warnings.push(warning) },
    );
    const ofList = (): string[] => warnings.filter((warning) => warning.includes('--client-crl'));
    clock.advance(89_000);
    expect(ofList()).toEqual([]);
    clock.advance(9_000);
    const end = `${year}-01-01T00:01:40.000Z`;
    expect(ofList()).toEqual([expect.stringContaining(`expires at ${end}`)]);
    clock.advance(60_000);
    expect(ofList()).toEqual([expect.anything(), expect.stringContaining(`expired at ${end}`)]);
    stop();
  });

  test.each(['crl', 'ca'])(
    'a new %s ends all open connections, and honest holders keep their locks',
    async (changed) => {
      const other = new Authority('other authority');
      onTestFinished(() => rmSync(other.directory, { recursive: true }));
      const lost = other.issue('/CN=stolen');
      const crl = [authority.revoke(undefined), other.revoke(undefined)];
      const before = { ...mutual(), ca: [authority.ca, other.ca], crl };
      const change =
        changed === 'ca' ? { ca: authority.ca } : { crl: [crl[0]!, other.revoke(lost.cert)] };
      await using fixture = await ServerFixture.open({ tls: before });
      const { port } = fixture.server;
      const tls = { ca: authority.ca, ...ann };
      await using locks = await connectClient(`etcds://127.0.0.1:${port}`, { backend: { tls } });
      const grant = await locks.acquire('a');
      const sockets = await Promise.all(
        ['', HTTP1_GREETING, HTTP2_GREETING].map(async (greeting) => {
          const socket = connectTls({ port, ...trusting(lost) }).on('error', () => {});
          socket.resume().write(greeting);
          await once(socket, greeting ? 'data' : 'secureConnect');
          return socket;
        }),
      );
      const closed = () => sockets.map((one) => one.closed);

      fixture.server.reload({ ...before, ...authority.issue('/CN=localhost') });
      expect(await health(port, trusting(lost))).toBe(true);
      expect(closed()).toEqual([false, false, false]);

      fixture.server.reload({ ...before, ...change });
      await expect.poll(closed, { timeout: 5_000 }).toEqual([true, true, true]);
      expect(await health(port, trusting(lost))).toBe(false);
      expect(await locks.tryAcquire('a')).toBeFalsy();
      grant.ensureHeld();
    },
  );

  test('an open connection loses the rights of a deleted user', async () => {
    await using fixture = await ServerFixture.open({ tls: mutual(), certificateUsers: true });
    await fixture.withAccessControl({ tls: trusting(ann) });
    const open = fixture.client({ tls: trusting(ann) });
    await open.unary(KVService.Range, READ);
    const { access } = fixture.server.backend;
    await access.change((state) => deleteUser(state, 'ann'));
    const said = await refusedCall(open, KVService.Range, READ);
    expect(said?.message).toBe('etcdserver: invalid auth token');
  });

  test('an open address is served to clients with certificates, and probes need none', async () => {
    const listen = { host: '0.0.0.0', port: 0 };
    const probes = { port: 0 };
    await using fixture = await ServerFixture.open({ tls: mutual(), listen, probes });
    expect(await reads(fixture.client({ tls: trusting(ann) }))).toBe(true);
    expect(await reads(fixture.client({ tls: trusting() }))).toBe(false);
    const base = `http://127.0.0.1:${fixture.server.probesPort}`;
    for (const path of ['/health', '/livez', '/readyz', '/metrics']) {
      expect([path, (await fetch(base + path)).status]).toEqual([path, 200]);
    }
    for (const path of ['/v3/kv/range', '/console/', '/.well-known/holdfast-signing-keys']) {
      expect([path, (await fetch(base + path, { method: 'POST' })).status]).toEqual([path, 404]);
    }
    const open = ServerFixture.open({ tls: own, listen });
    await expect(open).rejects.toMatchObject({ code: 'invalid-argument' });
  });

  test('changed certificate files are used when they are a valid pair', () => {
    const at = (name: string): string => join(authority.directory, name);
    const files = { cert: at('live.pem'), key: at('live.key') };
    const write = (name: 'cert' | 'key', { cert, key }: typeof own): void =>
      writeFileSync(files[name], name === 'cert' ? cert : key);
    write('cert', own);
    write('key', own);
    const clock = new ManualClock();
    const seen: string[] = [];
    const errors: string[] = [];
    const stop = followCertificates(files, tlsFrom(files), clock, {
      onChange: ({ cert }) => seen.push(String(cert)),
      onError: (reason) => errors.push(reason),
      onExpiry: (warning) => errors.push(warning),
    });
    clock.advance(60_000);
    expect(errors).toEqual([]);
    write('cert', ann);
    clock.advance(60_000);
    expect(seen).toEqual([]);
    expect(errors).toEqual([expect.stringContaining('key values mismatch')]);
    write('key', ann);
    clock.advance(60_000);
    expect(seen).toEqual([ann.cert]);
    stop();
    expect(clock.pending).toBe(0);
  });

  test('certificate files that change while the server starts are used', () => {
    const at = (name: string): string => join(authority.directory, name);
    const files = { cert: at('early.pem'), key: at('early.key') };
    const write = ({ cert, key }: typeof own): void => {
      writeFileSync(files.cert, cert);
      writeFileSync(files.key, key);
    };
    write(own);
    const used = tlsFrom(files);
    write(ann);
    const clock = new ManualClock();
    const seen: string[] = [];
    const stop = followCertificates(files, used, clock, {
      onChange: ({ cert }) => seen.push(String(cert)),
      onError: (reason) => seen.push(reason),
      onExpiry: (warning) => seen.push(warning),
    });
    clock.advance(60_000);
    expect(seen).toEqual([ann.cert]);
    stop();
  });

  test('a certificate’s common name is a user, with that user’s rights and no more', async () => {
    await using fixture = await ServerFixture.open({ tls: mutual(), certificateUsers: true });
    await fixture.withAccessControl({ tls: trusting(ann) });
    const client = fixture.client({ tls: trusting(ann) });
    await client.unary(KVService.Put, { key: utf8('a') });
    const said = await refusedCall(client, KVService.Put, { key: utf8('z') });
    expect(said?.message).toBe('etcdserver: permission denied');
    const stranger = fixture.client({ tls: trusting(authority.issue('/CN=nobody here')) });
    expect(await refusedCall(stranger, KVService.Range, READ)).toBeDefined();
    const nameless = fixture.client({ tls: trusting(authority.issue('/O=only an organisation')) });
    const empty = await refusedCall(nameless, KVService.Range, READ);
    expect(empty?.message).toBe('etcdserver: user name is empty');
  });

  test('the log names the certificate of a client that left during its forced release', async () => {
    const kv = await openMemoryKv();
    const left = deferred<void>();
    const txn: typeof kv.txn = async (request, options) => {
      const result = await kv.txn(request, options);
      if (request.success?.some(({ type }) => type === 'delete')) await left.promise;
      return result;
    };
    await using fixture = await ServerFixture.open({ tls: mutual(), kv: { ...kv, txn } });
    const client = fixture.client({ tls: trusting(ann) });
    const { ID: lease } = await client.unary(LeaseService.LeaseGrant, { TTL: 600 });
    const key = utf8('lock/a');
    await client.unary(KVService.Put, { key });
    const note = {
      key: utf8(`.holdfast/session/${lease.toString(16)}/broken/1`),
      value: utf8(JSON.stringify({ key: 'lock/a', reason: 'test' })),
      lease,
    };
    const success = [{ requestDeleteRange: { key } }, { requestPut: note }];
    client.unary(KVService.Txn, { success }).catch(() => {});
    await expect.poll(async () => (await kv.range({ key })).kvs.length).toBe(0);
    client.destroy();
    await expect.poll(() => fixture.server.metrics!.render()).toContain('holdfast_connections 0');
    left.resolve();
    await expect.poll(() => fixture.logged.at(-1)).toMatch(/forced release.*"certificate":"ann"/);
  });

  test('the JSON interface refuses certificate users, with an empty login, too', async () => {
    await using fixture = await ServerFixture.open({ tls: mutual(), certificateUsers: true });
    await fixture.withAccessControl({ tls: trusting(ann) });
    const { port } = fixture.server;
    const statusWith = (headers: Record<string, string>): Promise<number | undefined> =>
      new Promise((resolve, reject) => {
        const target = { host: '127.0.0.1', port, path: '/v3/kv/range', method: 'POST' };
        const sent = request({ ...target, agent: false, headers, ...trusting(ann) }, (response) => {
          response.resume();
          resolve(response.statusCode);
        });
        sent.on('error', reject);
        sent.end(JSON.stringify({ key: 'YQ==' }));
      });
    expect(await statusWith({})).toBe(400);
    expect(await statusWith({ authorization: '' })).toBe(400);
  });

  test('a client certificate opens no internal method: it is a user like any other', async () => {
    await using fixture = await ServerFixture.open({ tls: mutual(), certificateUsers: true });
    await fixture.withAccessControl({ tls: trusting(ann) });
    const client = fixture.client({ tls: trusting(ann) });
    const said = await refusedCall(client, AuthService.UserList, {});
    expect(said?.message).toBe('etcdserver: permission denied');
  });

  test.skipIf(!locate('curl') || !locate('etcdctl'))(
    'one port serves curl, etcdctl and grpc-js',
    async () => {
      await using fixture = await ServerFixture.open({ tls: own });
      const { url, port } = fixture.server;
      const run = async (command: string, ...args: string[]): Promise<string> =>
        (
          await promisify(execFile)(locate(command)!, [
            '--cacert',
            join(authority.directory, 'ca.pem'),
            ...args,
          ])
        ).stdout;
      await run('etcdctl', '--endpoints', url, 'put', 'a', 'b');
      expect(await run('curl', '--http2', `${url}/v3/kv/range`, '-d', '{"key":"YQ=="}')).toContain(
        '"value":"Yg=="',
      );
      const client = new Client(
        `localhost:${port}`,
        credentials.createSsl(Buffer.from(authority.ca)),
      );
      const same = (bytes: Buffer): Buffer => bytes;
      const error = await new Promise((resolve) =>
        client.makeUnaryRequest(
          '/grpc.health.v1.Health/Check',
          same,
          same,
          Buffer.alloc(0),
          resolve,
        ),
      );
      client.close();
      expect(error).toBeNull();
    },
  );

  test('TLS settings apply to every endpoint, however it was found', async () => {
    await using secure = await ServerFixture.open({ tls: own });
    await using plain = await ServerFixture.open();
    const url = (port: number): string => `etcds://127.0.0.1:${port}`;
    const options = { tls: trusting(), callTimeout: 2_000, attemptTimeout: 500 };
    const kv = await openKv(url(secure.server.port), options);
    await kv.range({ key: utf8('a') });
    await kv.close();
    // A second endpoint without TLS is not used in plain text. It counts as unavailable.
    const both = openKv(`${url(plain.server.port)},127.0.0.1:${plain.server.port}`, options);
    await expect(both).rejects.toMatchObject({ code: 'unavailable' });
    const untrusting = openKv(url(secure.server.port), { ...options, tls: {} });
    await expect(untrusting).rejects.toMatchObject({ code: 'unavailable' });
  });
});
