import { expect, test } from 'vitest';
import { type Bytes, concatBytes, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import type { Event } from '../../kv/model/watch/watch.ts';
import { decode } from '../../wire/messages/codec.ts';
import { WatchResponse } from '../../wire/messages/gen/rpc.ts';
import { LongEvents } from './long-events.ts';

const MIB = 2 ** 20;
const HEAD = { header: { revision: 7 }, watchId: 300 };

function put(name: string, bytes: number): Event {
  const kv = { createRevision: 7, modRevision: 7, version: 1, lease: 0n };
  return { type: 'put', kv: { key: utf8(name), value: new Uint8Array(bytes), ...kv } };
}

/** Decodes concatenated gRPC frames. */
function responses(bytes: Bytes): WatchResponse[] {
  const found: WatchResponse[] = [];
  const view = new DataView(bytes.buffer, bytes.byteOffset);
  for (let at = 0; at < bytes.length; ) {
    const end = at + 5 + view.getUint32(at + 1);
    found.push(decode(WatchResponse, bytes.subarray(at + 5, end)));
    at = end;
  }
  return found;
}

test('a large batch is sent as one response, or in fragments on request', () => {
  const events = new LongEvents([put('a', MIB), put('b', MIB / 2), put('c', MIB)]);
  const keysOf = ({ events: list }: WatchResponse): string[] =>
    list.map(({ kv }) => Buffer.from(kv!.key).toString());
  const [whole, ...none] = responses(concatBytes(...events.pieces(HEAD, false)));
  expect([whole!.watchId, whole!.header!.revision, none.length]).toEqual([300, 7, 0]);
  expect(keysOf(whole!)).toEqual(['a', 'b', 'c']);
  // A fragment has at most 2 MiB, unless a single event is larger.
  const fragments = responses(concatBytes(...events.pieces(HEAD, true)));
  expect(fragments.map(keysOf)).toEqual([['a', 'b'], ['c']]);
  expect(fragments.map(({ fragment }) => fragment)).toEqual([true, false]);
  expect(fragments.map(({ watchId }) => watchId)).toEqual([300, 300]);
});

test('all watches send the same encoded bytes', () => {
  const events = new LongEvents([put('a', MIB)]);
  const [first, second] = [1, 2].map((watchId) => [...events.pieces({ watchId }, false)]);
  const isSame = (a: Bytes, b: Bytes): boolean =>
    a.buffer === b.buffer && a.byteOffset === b.byteOffset;
  const copied = first!.filter((piece, index) => !isSame(piece, second![index]!));
  // Only the head is encoded for each watch.
  expect(copied).toHaveLength(1);
  expect(copied[0]!.length).toBeLessThan(100);
});

test('shared events are charged to one watch, and to the next one when that is done', () => {
  const events = new LongEvents([put('a', MIB)]);
  const counted = [0, 0, 0];
  const [first, second, third] = counted.map((_, index) =>
    events.hold((bytes) => {
      counted[index] = bytes;
    }),
  );
  const bytes = counted[0]!;
  expect(bytes).toBeGreaterThan(2 * MIB);
  expect(counted).toEqual([bytes, 0, 0]);
  second!();
  expect(counted).toEqual([bytes, 0, 0]);
  first!();
  expect(counted).toEqual([0, 0, bytes]);
  third!();
  expect(counted).toEqual([0, 0, 0]);
});
