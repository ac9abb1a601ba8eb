/** Tests the client against an etcd that only lets root read a member's status. */

import { once } from 'node:events';
import { connect, createServer, type ServerHttp2Stream } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { expect, onTestFinished, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { startEtcd } from '#support/servers/etcd.ts';
import { openKv, putKey } from '../../test/kv/helpers.ts';
import { readHealth } from './health.ts';

/**
 * Starts a proxy that denies access to etcd's Maintenance service, as some releases do for everyone
 * but root. Returns its port.
 */
async function withoutMaintenance(url: string): Promise<number> {
  const etcd = connect(url).on('error', () => {});
  const proxy = createServer().on('stream', (stream: ServerHttp2Stream, headers) => {
    stream.on('error', () => {});
    if (headers[':path']!.includes('Maintenance')) {
      const status = { 'grpc-status': 7, 'grpc-message': 'etcdserver: permission denied' };
      stream.respond({ 'content-type': 'application/grpc', ...status }, { endStream: true });
      return;
    }
    const call = stream.pipe(etcd.request(headers)).on('error', () => {});
    call.on('trailers', (fields) => stream.on('wantTrailers', () => stream.sendTrailers(fields)));
    call.on('response', (fields) => {
      const endStream = 'grpc-status' in fields;
      stream.respond(fields, { endStream, waitForTrailers: !endStream });
      if (!endStream) call.pipe(stream);
    });
  });
  onTestFinished(() => {
    etcd.destroy();
    proxy.close();
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  return (proxy.address() as AddressInfo).port;
}

test.skipIf(!installed('etcd'))(
  "a user who can't read etcd's status can still connect and write",
  async () => {
    await using etcd = await startEtcd();
    const url = `etcd://127.0.0.1:${await withoutMaintenance(etcd.url)}`;
    await using kv = await openKv(url);
    expect(await putKey(kv, 'a')).toBe(2);
    expect(await readHealth(url)).toMatchObject({
      version: undefined,
      versionWarning: undefined,
      isFull: false,
    });
  },
);
