/** Tests etcd's watch stream protocol over gRPC. */
import { afterEach, beforeEach, expect, test } from 'vitest';
import { within } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ServerFixture } from '../../../test/security/server-fixture.ts';
import type { WatchRequestInit, WatchResponse } from '../../wire/messages/gen/rpc.ts';
import { WatchService } from '../../wire/messages/methods.ts';

const key = utf8('k');

let fixture: ServerFixture;
let send: (request: WatchRequestInit) => void;
let responses: AsyncIterator<WatchResponse>;

beforeEach(async () => {
  fixture = await ServerFixture.open();
  const stream = fixture.client().stream(WatchService.Watch);
  send = (request) => void stream.send(request);
  responses = stream.responses()[Symbol.asyncIterator]();
});

afterEach(() => fixture[Symbol.asyncDispose]());

async function receive(): Promise<WatchResponse> {
  return (await within(responses.next(), 'a response')).value;
}

function create(request: WatchRequestInit['createRequest'] = {}): Promise<WatchResponse> {
  send({ createRequest: { key, ...request } });
  return receive();
}

async function put(): Promise<number> {
  const { header } = await fixture.kv.txn({ success: [{ type: 'put', key, value: key }] });
  return header.revision;
}

function refusal(cancelReason: string): object {
  return { watchId: -1, created: true, canceled: true, cancelReason };
}

test('an id in use is refused, its watch continues, and a cancellation frees the id', async () => {
  await create({ watchId: 7 });
  expect(await create({ watchId: 7, key: utf8('other') })).toMatchObject(
    refusal('mvcc: duplicate watch ID provided on the WatchStream'),
  );
  await put();
  expect(await receive()).toMatchObject({ watchId: 7, events: [{ kv: { key } }] });
  send({ cancelRequest: { watchId: 7 } });
  expect(await receive()).toMatchObject({ watchId: 7, canceled: true });
  expect(await create({ watchId: 7 })).toMatchObject({ watchId: 7, canceled: false });
});

test('the server assigns ids from 0, and skips those that the client chose', async () => {
  const ids: number[] = [];
  for (const watchId of [1, 2, 0, 0, 0]) ids.push((await create({ watchId })).watchId);
  expect(ids).toEqual([1, 2, 0, 3, 4]);
});

test('watches that share an event get it with their own ids, of any length', async () => {
  const edges = [7, 14, 21, 28, 32].flatMap((bits) => [2 ** bits - 1, 2 ** bits, 2 ** bits + 1]);
  const ids = [-2, 0, 1, ...edges];
  for (const watchId of ids) await create({ watchId });
  const revision = await put();
  const received: WatchResponse[] = [];
  while (received.length < ids.length) received.push(await receive());
  expect(received.sort((a, b) => a.watchId - b.watchId)).toMatchObject(
    ids.map((watchId) => ({ watchId, header: { revision }, events: [{ kv: { key } }] })),
  );
});

test('a negative start revision is refused as compacted', async () => {
  expect(await create({ startRevision: -1 })).toMatchObject(
    refusal('etcdserver: mvcc: required revision has been compacted'),
  );
});

test('a range is refused if its end is not after its key, unless it has no end', async () => {
  for (const rangeEnd of [utf8('j'), key, Uint8Array.of(0, 0)]) {
    expect(await create({ rangeEnd })).toMatchObject(refusal('mvcc: watcher range is empty'));
  }
  for (const rangeEnd of [utf8('k\0'), Uint8Array.of(0)]) {
    expect(await create({ rangeEnd })).toMatchObject({ created: true, canceled: false });
  }
});

test('the cancellation of an unknown id, and a progress request without watches, get no response', async () => {
  send({ cancelRequest: { watchId: 5 } });
  send({ progressRequest: {} });
  expect(await create()).toMatchObject({ watchId: 0, created: true });
  await put();
  expect(await receive()).toMatchObject({ watchId: 0, events: [{ kv: { key } }] });
});
