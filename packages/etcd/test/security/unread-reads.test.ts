/**
 * Tests that if a client keeps requesting all keys without reading the responses, the server only
 * executes a few of those reads.
 */
import { type ClientHttp2Session, connect as connectHttp2 } from 'node:http2';
import { afterEach, expect, test } from 'vitest';
import { eventually } from '../../../../test/support/waiting.ts';
import { text, utf8 } from '../../../holdfast/src/base/bytes.ts';
import type { Kv } from '../../src/kv/contract.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import { type RunningServer, serve } from '../../src/server/serve.ts';
import { encodeFramed } from '../../src/wire/messages/codec.ts';
import type { Method } from '../../src/wire/messages/descriptor.ts';
import { AuthService, KVService } from '../../src/wire/messages/methods.ts';
import { GrpcClient } from '../../src/wire/net/client/grpc-client.ts';

const KEYS = 20_000;
const REQUESTS = 30;
const TENANT = { name: 'acme/ann', password: 'secret' };
const ALL = { key: utf8('\0'), rangeEnd: utf8('\0') };

const cleanups: (() => unknown)[] = [];

afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
});

/** Opens a store that counts long reads when they start. */
async function counting(
  prefix: string,
  isElsewhere: boolean,
): Promise<{ kv: Kv; begun: () => number }> {
  const memory = await openMemoryKv();
  cleanups.push(() => memory.close());
  for (let at = 0; at < KEYS; at += 100) {
    const puts = Array.from({ length: 100 }, (_, i) => ({
      type: 'put' as const,
      key: utf8(`${prefix}${at + i}`),
    }));
    await memory.txn({ success: puts });
  }
  let begun = 0;
  const { synchronous, ...slow } = memory;
  const kv: Kv = {
    ...slow,
    ...(isElsewhere ? {} : { synchronous }),
    range: (request, call) => {
      if (request.end && !text(request.key).startsWith('\0auth')) begun++;
      return memory.range(request, call);
    },
    txn: (request, call) => {
      if (!call?.onlyIfCheap && request.success?.[0]?.type === 'range') begun++;
      return memory.txn(request, call);
    },
  };
  return { kv, begun: () => begun };
}

/** Enables access control and returns the token of a tenant's user. */
async function tenantToken({ port }: RunningServer): Promise<string> {
  const client = new GrpcClient({ port });
  cleanups.push(() => client.destroy());
  for (const user of [{ name: 'root', password: 'root' }, TENANT]) {
    await client.unary(AuthService.UserAdd, user);
    await client.unary(AuthService.UserGrantRole, { user: user.name, role: 'root' });
  }
  await client.unary(AuthService.AuthEnable, {});
  return (await client.unary(AuthService.Authenticate, TENANT)).token;
}

function askUnread(session: ClientHttp2Session, method: Method, token: string): void {
  const request = method === KVService.Txn ? { success: [{ requestRange: ALL }] } : ALL;
  const message = encodeFramed(method.request, request);
  for (let i = 0; i < REQUESTS; i++) {
    const stream = session.request({
      ':method': 'POST',
      ':path': method.path,
      'content-type': 'application/grpc',
      te: 'trailers',
      token,
    });
    stream.on('error', () => {});
    stream.end(message);
  }
}

test.each([
  { who: 'a user', method: KVService.Range },
  { who: 'a user', method: KVService.Txn },
  { who: 'a tenant', method: KVService.Range, isTenant: true },
  { who: 'a tenant', method: KVService.Txn, isTenant: true },
  { who: 'a user of a store elsewhere', method: KVService.Range, isElsewhere: true },
  { who: 'a user of a store elsewhere', method: KVService.Txn, isElsewhere: true },
])('unread answers of $method.name to $who', async ({ method, isTenant, isElsewhere }) => {
  const { kv, begun } = await counting(isTenant ? '\0t/acme/k/' : 'k/', isElsewhere === true);
  const server = await serve({ kv, listen: { port: 0 } });
  cleanups.push(() => server.close());
  const token = isTenant ? await tenantToken(server) : '';
  const session = connectHttp2(server.url, { settings: { initialWindowSize: 0 } });
  cleanups.push(() => session.destroy());
  session.on('error', () => {});
  askUnread(session, method, token);
  await eventually(() => begun() > 0, 'the first read');
  // The server has received all requests when it answers this ping.
  await new Promise<void>((resolve) => session.ping(() => resolve()));
  expect(begun()).toBeLessThanOrEqual(3);
  expect(session.closed).toBe(false);
});
