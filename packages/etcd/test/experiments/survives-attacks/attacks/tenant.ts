/** A tenant that sends valid requests as fast as the server takes them. Runs the attack named by the last message. */
import { setTimeout as pause } from 'node:timers/promises';
import { runInBackground } from '../../../../../../test/experiments/support/priority.ts';
import { utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { HoldfastError } from '../../../../../holdfast/src/model/errors.ts';
import {
  KVService,
  LeaseService,
  LockService,
  WatchService,
} from '../../../../src/wire/messages/methods.ts';
import { GrpcClient } from '../../../../src/wire/net/client/grpc-client.ts';

const [port = '', token = ''] = process.argv.slice(2);
const CONNECTIONS = 4;
/** The pause after a refusal. It is short, like that of a client that hardly slows down. */
const PAUSE_MS = 20;
const SMALL = new Uint8Array(100);
const LARGE = new Uint8Array(1_000_000);
const STORED = { key: utf8('key/'), rangeEnd: utf8('key0') };
const WRITTEN = { key: utf8('flood/'), rangeEnd: utf8('flood0') };

let keys = 0;
const nextKey = (): Uint8Array => utf8(`flood/${keys++ % 5_000}`);
const grant = async (client: GrpcClient): Promise<bigint> =>
  (await client.unary(LeaseService.LeaseGrant, { TTL: 2 })).ID;

/** How many requests run at once on each connection, and what they do. */
type Attack = readonly [atOnce: number, send: (client: GrpcClient) => Promise<unknown>];

const ATTACKS: Readonly<Record<string, Attack>> = {
  'small writes': [
    1_000,
    (client) => client.unary(KVService.Put, { key: nextKey(), value: SMALL }),
  ],
  'long transactions and deletes of ranges': [
    100,
    async (client) => {
      const success = Array.from({ length: 128 }, () => ({ requestPut: { key: nextKey() } }));
      await client.unary(KVService.Txn, { success });
      await client.unary(KVService.DeleteRange, WRITTEN);
    },
  ],
  'long reads': [50, (client) => client.unary(KVService.Range, STORED)],
  'long reads of the past in writes': [
    50,
    async (client) => {
      const { header } = await client.unary(KVService.Put, { key: nextKey() });
      const requestRange = { ...STORED, revision: header!.revision - 1, sortTarget: 4, limit: 1 };
      await client.unary(KVService.Txn, {
        success: [{ requestPut: { key: nextKey() } }, { requestRange }],
      });
    },
  ],
  'watches of its own writes': [
    10,
    async (client) => {
      const listener = { onMessage: () => {}, onEnd: () => {} };
      const stream = client.stream(WatchService.Watch, { listener });
      for (let i = 0; i < 10; i++) stream.send({ createRequest: WRITTEN });
      try {
        for (;;) await client.unary(KVService.Put, { key: nextKey(), value: SMALL });
      } finally {
        stream.cancel();
      }
    },
  ],
  renewals: [
    100,
    async (client) => {
      const ID = await grant(client);
      const stream = client.stream(LeaseService.LeaseKeepAlive);
      for (let i = 0; i < 100; i++) stream.send({ ID });
      for await (const _ of stream.responses()) stream.send({ ID });
    },
  ],
  'a long queue for one lock, whose leases expire': [
    250,
    async (client) =>
      client.unary(LockService.Lock, { name: utf8('lock'), lease: await grant(client) }),
  ],
  'short requests that copy a long value': [
    16,
    async (client) => {
      const key = utf8('long');
      await client.unary(KVService.Put, { key, value: LARGE });
      for (;;) await client.unary(KVService.Put, { key, ignoreValue: true });
    },
  ],
  'reads of that long value': [
    250,
    (client) => client.unary(KVService.Range, { key: utf8('long') }),
  ],
  'filling the store': [
    8,
    (client) => client.unary(KVService.Put, { key: nextKey(), value: LARGE }),
  ],
};

let clients: GrpcClient[] = [];

async function repeat(client: GrpcClient, send: Attack[1]): Promise<void> {
  while (clients.includes(client)) {
    try {
      await send(client);
    } catch (error) {
      if (!HoldfastError.is(error)) throw error;
      await pause(PAUSE_MS);
    }
  }
}

runInBackground();
process.on('message', (name: string) => {
  for (const client of clients) client.destroy();
  const connect = () => new GrpcClient({ port: Number(port), metadata: [['token', token]] });
  clients = Array.from({ length: CONNECTIONS }, connect);
  const [atOnce = 0, send] = ATTACKS[name] ?? [];
  for (const client of clients) for (let i = 0; i < atOnce; i++) void repeat(client, send!);
  process.send?.(name);
});
process.on('disconnect', () => process.exit());
process.send?.(Object.keys(ATTACKS));
