/**
 * Tests a client that leaves large responses unread until its connection can't accept new calls.
 */
import { type ClientHttp2Session, type ClientHttp2Stream, connect } from 'node:http2';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { eventually } from '../../../../test/support/waiting.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { deferred } from '../../../holdfast/src/base/deferred.ts';
import type { Kv } from '../../src/kv/contract.ts';
import type { EmbeddedKv } from '../../src/kv/embedded.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import { type RunningServer, serve } from '../../src/server/serve.ts';
import { encodeFramed } from '../../src/wire/messages/codec.ts';
import type { Method } from '../../src/wire/messages/descriptor.ts';
import { KVService, LeaseService } from '../../src/wire/messages/methods.ts';

const MIB = 2 ** 20;
const ALL = { key: utf8('big/'), rangeEnd: utf8('big0') };

let store: EmbeddedKv;
let server: RunningServer;
let session: ClientHttp2Session;
/** Delays the answers to writes, not the writes. */
let answer: ReturnType<typeof deferred<void>>;

beforeEach(async () => {
  store = await openMemoryKv();
  for (let i = 0; i < 12; i++) {
    const value = new Uint8Array(MIB);
    await store.txn({ success: [{ type: 'put', key: utf8(`big/${i}`), value }] });
  }
  answer = deferred();
  const kv: Kv = {
    ...store,
    txn: async (request, options) => {
      const result = await store.txn(request, options);
      await answer.promise;
      return result;
    },
  };
  server = await serve({
    kv,
    listen: { port: 0 },
    clientMemoryBytesMax: 16 * MIB,
  });
  session = connect(server.url);
  session.on('error', () => {});
});

afterEach(async () => {
  // The HTTP/2 client of Node.js 20 uses freed memory if it is destroyed while it reports an answer.
  await nextTurn();
  session.destroy();
  await server.close();
  await store.close();
});

function open({ path }: Method): ClientHttp2Stream {
  const headers = { 'content-type': 'application/grpc', te: 'trailers' };
  const stream = session.request({ ':method': 'POST', ':path': path, ...headers });
  return stream.on('error', () => {});
}

/** Reads all keys twice, of which the client reads nothing. */
async function fill(): Promise<void> {
  for (const request of [{ ...ALL, limit: 3 }, ALL]) {
    open(KVService.Range).end(encodeFramed(KVService.Range.request, request));
  }
  const { clientMemory } = server.backend;
  const isFull = (): boolean => clientMemory.heldBytes > 0.75 * clientMemory.bytesMax;
  await eventually(isFull, 'a full connection');
}

test('a write that was carried out is not answered as refused', async () => {
  const put = open(KVService.Put);
  const status = new Promise((resolve) => {
    put.on('trailers', (trailers) => resolve(trailers['grpc-status']));
  });
  put
    .resume()
    .end(encodeFramed(KVService.Put.request, { key: utf8('order'), value: utf8('paid') }));
  const isStored = async (): Promise<boolean> =>
    (await store.range({ key: utf8('order') })).kvs.length === 1;
  await eventually(isStored, 'the write');
  await fill();
  answer.resolve();
  expect(await status).toBe('0');
});

test('leases are renewed', async () => {
  const { id: ID } = await store.grantLease({ ttlMs: 60_000 });
  const renewals = open(LeaseService.LeaseKeepAlive);
  let answers = 0;
  renewals.on('data', () => answers++);
  const renew = async (): Promise<void> => {
    const before = answers;
    renewals.write(encodeFramed(LeaseService.LeaseKeepAlive.request, { ID }));
    await eventually(() => answers > before, 'a renewal');
  };
  await renew();
  await fill();
  await renew();
});
