import { expect, test } from 'vitest';
import { turn } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { deferred } from '../../../../holdfast/src/base/deferred.ts';
import type { WatchBatch } from '../../kv/model/watch/watch.ts';
import type { StreamCall } from '../../wire/net/server/grpc-server.ts';
import type { Backend } from '../backend.ts';
import { BatchEncoder, FramedOutlet, ObjectOutlet } from './outlet.ts';

test('an outlet is full while its stream or the connection has much unread data', async () => {
  const began: (() => void)[] = [];
  let drained = (): void => {};
  const call = {
    backlog: 0,
    session: { isBacklogged: false },
    drained: () => new Promise<void>((resolve) => (drained = resolve)),
    whenWritable: (begin: () => void) => began.push(begin),
  };
  const outlet = new FramedOutlet(
    call as unknown as StreamCall,
    new BatchEncoder({} as unknown as Backend),
  );
  let heard = 0;
  outlet.onRoom = () => heard++;
  expect(outlet.full).toBe(false);

  call.session.isBacklogged = true;
  expect([outlet.full, outlet.full, began.length]).toEqual([true, true, 1]);
  call.session.isBacklogged = false;
  began[0]!();
  expect([outlet.full, heard]).toEqual([false, 1]);

  call.backlog = 300_000;
  expect([outlet.full, heard]).toEqual([true, 1]);
  call.backlog = 0;
  drained();
  await Promise.resolve();
  expect([outlet.full, heard, began.length]).toEqual([false, 2, 1]);
});

test('while long events are sent, the outlet is full, and later messages follow them', async () => {
  const sent: string[] = [];
  const sending = deferred<void>();
  const call = {
    backlog: 0,
    session: { isBacklogged: false },
    countAnswerBytes: () => {},
    sendFramed: () => sent.push('short'),
    sendPieces: () => {
      sent.push('long');
      return sending.promise;
    },
  };
  const backend = { header: () => ({}) } as unknown as Backend;
  const outlet = new FramedOutlet(call as unknown as StreamCall, new BatchEncoder(backend));
  let heard = 0;
  outlet.onRoom = () => heard++;
  const kv = { key: utf8('k'), createRevision: 1, modRevision: 1, version: 1, lease: 0n };
  const header = { revision: 1, epochNumber: 0 };
  const put = (bytes: number): WatchBatch => ({
    header,
    events: [{ type: 'put', kv: { ...kv, value: new Uint8Array(bytes) } }],
  });
  const watch = { id: 1, fragment: false };
  outlet.sendEvents(watch, put(10));
  outlet.sendEvents(watch, put(100_000));
  outlet.send({ watchId: 1, canceled: true });
  await turn();
  expect([sent, outlet.full, heard]).toEqual([['short', 'long'], true, 0]);
  sending.resolve();
  await turn();
  expect([sent, outlet.full, heard]).toEqual([['short', 'long', 'short'], false, 1]);
});

const BACKEND = { header: () => ({}) } as unknown as Backend;

/** Sends an event with a value of this length. */
function send(outlet: ObjectOutlet, length: number): void {
  const [key, value] = [new Uint8Array(0), new Uint8Array(length)];
  const kv = { key, value, createRevision: 1, modRevision: 1, version: 1, lease: 0n };
  const batch: WatchBatch = {
    header: { revision: 1, epochNumber: 0 },
    events: [{ type: 'put', kv }],
  };
  outlet.sendEvents({ id: 1, fragment: false }, batch);
}

const response = (length: number): object => ({
  events: [{ kv: { value: expect.objectContaining({ length }) } }],
});
/** The estimated memory of a response without its value. */
const OVERHEAD = 400;

test('an outlet of objects is full until the reader takes the messages', async () => {
  const outlet = new ObjectOutlet(BACKEND, () => {});
  let heard = 0;
  outlet.onRoom = () => heard++;
  send(outlet, 5);
  expect(outlet.full).toBe(false);
  send(outlet, 300_000);
  expect([outlet.full, heard]).toEqual([true, 0]);
  const reader = outlet[Symbol.asyncIterator]();
  expect((await reader.next()).value).toMatchObject(response(5));
  expect([outlet.full, heard]).toEqual([false, 1]);
  send(outlet, 1);
  expect((await reader.next()).value).toMatchObject(response(300_000));
  outlet.end(new Error('over'));
  expect((await reader.next()).value).toMatchObject(response(1));
  await expect(reader.next()).rejects.toThrow('over');
});

test('messages count until the reader asks for the next batch', async () => {
  const bytes: number[] = [];
  const outlet = new ObjectOutlet(BACKEND, (held) => bytes.push(held));
  send(outlet, 2);
  send(outlet, 3);
  const reader = outlet[Symbol.asyncIterator]();
  await reader.next();
  send(outlet, 1);
  await reader.next();
  const held = [2 + OVERHEAD, 5 + 2 * OVERHEAD, 6 + 3 * OVERHEAD];
  expect(bytes).toEqual(held);
  await reader.next();
  expect(bytes).toEqual([...held, 1 + OVERHEAD]);
  void reader.next();
  await turn();
  expect(bytes).toEqual([...held, 1 + OVERHEAD, 0]);
});

test('JSON streams share the converted events of a batch', async () => {
  const kv = {
    key: utf8('k'),
    value: utf8(''),
    createRevision: 1,
    modRevision: 1,
    version: 1,
    lease: 0n,
  };
  const batch: WatchBatch = {
    header: { revision: 1, epochNumber: 0 },
    events: [{ type: 'put', kv }],
  };
  const eventsOf = async (id: number): Promise<unknown> => {
    const outlet = new ObjectOutlet(BACKEND, () => {});
    outlet.sendEvents({ id, fragment: false }, batch);
    return (await outlet[Symbol.asyncIterator]().next()).value.events;
  };
  const first = await eventsOf(1);
  expect(first).toHaveLength(1);
  expect(await eventsOf(2)).toBe(first);
});

test('a long batch counts for one JSON stream at a time', async () => {
  const kv = { key: utf8('k'), createRevision: 1, modRevision: 1, version: 1, lease: 0n };
  const events = [{ type: 'put', kv: { ...kv, value: new Uint8Array(1e6) } }] as const;
  const batch: WatchBatch = { header: { revision: 1, epochNumber: 0 }, events };
  const megabytes = [0, 0, 0];
  const readers = megabytes.map((_, i) => {
    const outlet = new ObjectOutlet(BACKEND, (bytes) => (megabytes[i] = Math.round(bytes / 1e6)));
    outlet.sendEvents({ id: 1, fragment: false }, batch);
    return outlet[Symbol.asyncIterator]();
  });
  for (const reader of readers) await reader.next();
  expect(megabytes).toEqual([1, 0, 0]);
  void readers[0]!.next();
  await turn();
  expect(megabytes).toEqual([0, 1, 0]);
  await readers[1]!.return(undefined);
  expect(megabytes).toEqual([0, 0, 1]);
});
