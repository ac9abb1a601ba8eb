/** Tests how each kind of request that can read a lot of data waits for its turn and finishes. */
import { afterEach, beforeEach, expect, test } from 'vitest';
import { countingClock, turn } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import type { Clock } from '../../../../holdfast/src/base/clock.ts';
import type { EmbeddedKv } from '../../kv/embedded.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { decode, encode } from '../../wire/messages/codec.ts';
import type { Method } from '../../wire/messages/descriptor.ts';
import { CompareResult, CompareTarget } from '../../wire/messages/gen/rpc.ts';
import { KVService, LeaseService, MaintenanceService } from '../../wire/messages/methods.ts';
import { StoredAuthTokens } from '../access/stored-tokens.ts';
import { Backend } from '../backend.ts';
import type { Call } from '../call.ts';
import { services } from '../services/index.ts';

const LEASE = 7n;
const VALUES = 20;
const VALUE_BYTES = 100_000;
const NAMES = 5_000;

/** Few keys, but much data. */
const LARGE = { key: utf8('large/'), rangeEnd: utf8('large0') };
/** Many keys, attached to the lease. */
const MANY = { key: utf8('many/'), rangeEnd: utf8('many0') };
const WRITE = { requestPut: { key: utf8('written') } };

type Kind = readonly [name: string, method: Method, request: object];

/** Requests whose answers take much memory. */
const LARGE_ANSWERS: readonly Kind[] = [
  ['a range', KVService.Range, LARGE],
  ['a streamed range', KVService.RangeStream, LARGE],
  ['a transaction', KVService.Txn, { success: [{ requestRange: LARGE }] }],
  ['a transaction that writes', KVService.Txn, { success: [WRITE, { requestRange: LARGE }] }],
  [
    'a transaction at an earlier revision',
    KVService.Txn,
    { success: [{ requestRange: { ...LARGE, revision: 30 } }] },
  ],
  ['the keys of a lease', LeaseService.LeaseTimeToLive, { ID: LEASE, keys: true }],
];

/** Further requests that take several turns of the event loop. */
const OTHERS: readonly Kind[] = [
  ['a range at an earlier revision', KVService.Range, { ...LARGE, revision: 30 }],
  ['a checksum', MaintenanceService.Hash, {}],
  ['a checksum at an earlier revision', MaintenanceService.HashKV, { revision: 30 }],
  ['a snapshot', MaintenanceService.Snapshot, {}],
];

/** Requests that take time, but do not wait for the event loop. */
const QUICK_ANSWERS: readonly Kind[] = [
  [
    'a comparison of many keys',
    KVService.Txn,
    {
      // Holds for each key, so that all of them are compared.
      compare: [{ ...MANY, target: CompareTarget.CREATE, result: CompareResult.GREATER }],
      success: [WRITE],
    },
  ],
  ['the list of all leases', LeaseService.LeaseLeases, {}],
];

/** Requests that one client sends at once. */
const MANY_REQUESTS = 10;

let clock: Clock;
let kv: EmbeddedKv;
let backend: Backend;

beforeEach(async () => {
  clock = countingClock();
  kv = await openMemoryKv({ clock });
  await kv.grantLease({ id: LEASE, ttlMs: 1e9 });
  for (let i = 0; i < VALUES; i++) {
    const key = utf8(`large/${i}`);
    await kv.txn({ success: [{ type: 'put', key, value: new Uint8Array(VALUE_BYTES) }] });
  }
  for (let i = 0; i < NAMES; i += 100) {
    const put = (_: unknown, j: number) =>
      ({ type: 'put', key: utf8(`many/${i + j}`), lease: LEASE }) as const;
    await kv.txn({ success: Array.from({ length: 100 }, put) });
  }
  const tokens = new StoredAuthTokens(kv, clock);
  const options = { name: 'test', clientUrls: () => [], tokens };
  backend = await Backend.open({ kv, clock, ...options });
});

afterEach(async () => {
  await backend.close();
  await kv.close();
});

class Client {
  readonly queueKey = { group: '', member: {} };
  readonly gone = new AbortController();

  async send([, method, request]: Kind): Promise<void> {
    const handler = services(backend).get(method.path)!;
    const call = {
      identity: {},
      queueKey: this.queueKey,
      signal: this.gone.signal,
      countBytesUntilEnd: () => true,
      header: () => undefined,
      countAnswerBytes: () => {},
    } as unknown as Call;
    const decoded = decode(method.request, encode(method.request, request)) as never;
    if (handler.kind === 'unary') await handler.run(decoded, call);
    else for await (const _ of handler.run(only(decoded), call));
  }
}

async function* only(request: never): AsyncGenerator<never> {
  yield request;
}

test.each([...LARGE_ANSWERS, ...OTHERS, ...QUICK_ANSWERS])(
  '%s takes turns with those of a client that sends many',
  async (...kind) => {
    const [busy, other] = [new Client(), new Client()];
    const answered: Client[] = [];
    const send = (client: Client) => client.send(kind).then(() => answered.push(client));
    const all = Array.from({ length: MANY_REQUESTS }, () => send(busy));
    await Promise.all([...all, send(other)]);
    expect(answered.indexOf(other)).toBeLessThan(MANY_REQUESTS - 1);
  },
);

test.each([...LARGE_ANSWERS, ...OTHERS])(
  '%s ends when its client leaves, and changes nothing if it was waiting',
  async (...kind) => {
    const client = new Client();
    const all = Array.from({ length: MANY_REQUESTS }, () => client.send(kind));
    await turn();
    client.gone.abort();
    const ends = await Promise.allSettled(all);
    const isCancelled = (end: PromiseSettledResult<void>): boolean =>
      end.status === 'rejected' && end.reason.code === 'cancelled';
    expect(ends.filter(isCancelled).length).toBeGreaterThan(MANY_REQUESTS / 2);
    const { kvs } = await kv.range({ key: utf8('written') });
    expect(kvs[0]?.version ?? 0).toBeLessThan(MANY_REQUESTS / 2);
  },
);

test('a short transaction and the few keys of a lease pass long ones', async () => {
  const [busy, other] = [new Client(), new Client()];
  await kv.grantLease({ id: 8n, ttlMs: 1e9 });
  await kv.txn({ success: [{ type: 'put', key: utf8('few'), lease: 8n }] });
  let ended = 0;
  const long = LARGE_ANSWERS.map((kind) => busy.send(kind).then(() => ended++));
  await turn();
  await other.send([
    '',
    KVService.Txn,
    { success: [WRITE, { requestRange: { key: utf8('few') } }] },
  ]);
  await other.send(['', LeaseService.LeaseTimeToLive, { ID: 8n, keys: true }]);
  expect(ended).toBeLessThan(long.length);
  await Promise.all(long);
});
