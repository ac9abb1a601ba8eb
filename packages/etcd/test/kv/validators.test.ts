import { describe, expect, it } from 'vitest';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { prefixRange } from '../../src/kv/model/range.ts';
import type { KeyValue } from '../../src/kv/model/transaction.ts';
import type { Event, WatchBatch, WatchRequest } from '../../src/kv/model/watch/watch.ts';
import { type Change, replayOf, validateWatch } from './validators.ts';

const kv = (key: string, mod: number, create: number, version: number): KeyValue => ({
  key: utf8(key),
  value: utf8(`${key}${mod}`),
  createRevision: create,
  modRevision: mod,
  version,
  lease: 0n,
});
const gone = (key: string, mod: number): KeyValue => ({
  ...kv(key, mod, 0, 0),
  value: utf8(''),
});

const a2 = kv('p/a', 2, 2, 1);
const b3 = kv('p/b', 3, 3, 1);
const a4 = kv('p/a', 4, 2, 2);
const a5 = gone('p/a', 5);
const a6 = kv('p/a', 6, 6, 1);
const other = kv('q', 4, 4, 1);

/** Revision 4 changes two keys. */
const replay: readonly Change[] = [
  { type: 'put', kv: a2, before: undefined },
  { type: 'put', kv: b3, before: undefined },
  { type: 'put', kv: a4, before: a2 },
  { type: 'put', kv: other, before: undefined },
  { type: 'delete', kv: a5, before: a4 },
  { type: 'put', kv: a6, before: undefined },
];

const put = (pair: KeyValue, prevKv?: KeyValue): Event => ({
  type: 'put',
  kv: pair,
  ...(prevKv && { prevKv }),
});
const remove = (pair: KeyValue): Event => ({ type: 'delete', kv: pair });
const batch = (revision: number, ...events: Event[]): WatchBatch => ({
  header: { revision, epochNumber: 0 },
  events,
});
const request: WatchRequest = { ...prefixRange(utf8('p/')), startRevision: 2 };

function broken(batches: readonly WatchBatch[], asked: WatchRequest = request): string[] {
  return validateWatch({ request: asked, batches }, replay).map(({ validator }) => validator);
}

const whole = [put(a2), put(b3), put(a4), remove(a5), put(a6)];

describe('the watch validators', () => {
  it('accept correct events, split into batches between any revisions', () => {
    expect(broken([])).toEqual([]);
    expect(broken([batch(6, ...whole)])).toEqual([]);
    expect(broken(whole.map((event) => batch(event.kv.modRevision, event)))).toEqual([]);
    expect(broken([batch(3, ...whole.slice(0, 2)), batch(3), batch(9, ...whole.slice(2))])).toEqual(
      [],
    );
  });

  it('filter: detects an event outside the range, or one that was filtered out', () => {
    expect(broken([batch(4, put(a2), put(b3), put(a4), put(other))])).toContain('filter');
    expect(broken([batch(6, ...whole)], { ...request, noDelete: true })).toContain('filter');
    const puts = whole.filter(({ type }) => type === 'put');
    expect(broken([batch(6, ...puts)], { ...request, noDelete: true })).toEqual([]);
  });

  it('ordered: detects a decreasing revision', () => {
    expect(broken([batch(3, put(b3), put(a2))])).toContain('ordered');
  });

  it('unique: detects a duplicate event', () => {
    expect(broken([batch(2, put(a2)), batch(3, put(a2), put(b3))])).toContain('unique');
  });

  it('atomic: detects a revision that is split over two batches', () => {
    const all = { ...prefixRange(utf8('')), startRevision: 2 };
    const split = [batch(4, put(a2), put(b3), put(a4)), batch(4, put(other))];
    expect(broken(split, all)).toContain('atomic');
    expect(broken([batch(4, put(a2), put(b3), put(a4), put(other))], all)).toEqual([]);
  });

  it('bookmarkable: detects events at or below a bookmark, and a bookmark that falls or precedes the start', () => {
    expect(broken([batch(3), batch(4, put(a2), put(b3), put(a4))])).toContain('bookmarkable');
    expect(broken([batch(3, put(a2), put(b3)), batch(2)])).toContain('bookmarkable');
    expect(broken([batch(1)], { ...request, startRevision: 5 })).toContain('bookmarkable');
    expect(broken([batch(4)], { ...request, startRevision: 5 })).toEqual([]);
    expect(broken([batch(2, put(a2), put(b3))])).toContain('bookmarkable');
  });

  it('resumable: detects a missing first event', () => {
    expect(broken([batch(3, put(b3))])).toContain('resumable');
  });

  it("isCreate: detects a put whose create revision or version contradicts the key's history", () => {
    const renewed = { ...a4, createRevision: 4, version: 1 };
    expect(broken([batch(4, put(a2), put(b3), put(renewed))])).toContain('isCreate');
    const continued = { ...a6, createRevision: 2, version: 3 };
    expect(broken([batch(6, ...whole.slice(0, 4), put(continued))])).toContain('isCreate');
    expect(broken([batch(2, put({ ...a2, version: 2 }))])).toContain('isCreate');
  });

  it('reliable: detects a missing event, also at the end, or one with another value', () => {
    expect(broken([batch(4, put(a2), put(a4))])).toContain('reliable');
    expect(broken([batch(6, ...whole.slice(0, 4))])).toContain('reliable');
    expect(broken([batch(2, put({ ...a2, value: utf8('x') }))])).toContain('reliable');
    expect(broken([batch(5, ...whole.slice(0, 3), put(a5))])).toContain('reliable');
  });

  it('prevKv: detects a wrong previous pair, or one that was not requested', () => {
    const asked = { ...request, prevKv: true };
    const first = [put(a2), put(b3)];
    expect(broken([batch(4, ...first, put(a4, a2))], asked)).toEqual([]);
    expect(broken([batch(4, ...first, put(a4))], asked)).toEqual([]);
    expect(broken([batch(4, ...first, put(a4, a4))], asked)).toContain('prevKv');
    expect(broken([batch(2, put(a2, b3))], asked)).toContain('prevKv');
    expect(broken([batch(4, ...first, put(a4, a2))])).toContain('prevKv');
  });

  it('replayOf builds a replay from the events of a complete watch', () => {
    const seen = replayOf(whole);
    expect(seen.map(({ before }) => before)).toEqual([undefined, undefined, a2, a4, undefined]);
  });
});
