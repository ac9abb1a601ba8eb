import { expect, test } from 'vitest';
import { utf8 } from '../src/base/bytes.ts';
import type { Event } from '../src/kv/model/watch/watch.ts';
import { bars, Tenures } from './tenures.ts';

const LEASES = { ann: 0xan, bob: 0xbn } as const;

function put(client: keyof typeof LEASES, revision: number, record: object): Event {
  const lease = LEASES[client];
  const value = utf8(JSON.stringify({ holder: client, ...record }));
  const key = utf8(`printer/${lease.toString(16)}`);
  const kv = { key, value, lease, createRevision: revision, modRevision: revision, version: 1 };
  return { type: 'put', kv };
}

function deleted(client: keyof typeof LEASES, revision: number): Event {
  const { kv } = put(client, revision, {});
  return { type: 'delete', kv: { ...kv, lease: 0n, createRevision: 0, version: 0 } };
}

function summaries(tenures: Tenures, nowMs: number): string[] {
  return bars(tenures.all, nowMs).map(({ tenure, fromMs, toMs }) => {
    const end = !tenure.ended ? 'now' : tenure.endedMs === undefined ? `before ${toMs}` : toMs;
    return `${tenure.revision} ${tenure.holder} ${fromMs} to ${end}`;
  });
}

test('changes during the watch have a time, and a gap between holders stays a gap', () => {
  const tenures = new Tenures('printer/');
  tenures.apply([put('ann', 5, { since: 90, 'holdfast-held': 100 })], 101);
  tenures.apply([deleted('ann', 6)], 200);
  tenures.apply([put('bob', 7, { since: 290, 'holdfast-held': 300 })], 301);
  expect(summaries(tenures, 400)).toEqual(['5 ann 100 to 200', '7 bob 300 to now']);
});

test('a tenure from before the watch ended at the latest when the next one began', () => {
  const tenures = new Tenures('printer/');
  tenures.apply([put('ann', 5, { 'holdfast-held': 100 })], undefined);
  tenures.apply([deleted('ann', 6)], undefined);
  tenures.apply([put('bob', 7, { 'holdfast-held': 300 })], undefined);
  tenures.apply([deleted('bob', 8)], undefined);
  expect(summaries(tenures, 400)).toEqual(['5 ann 100 to before 300', '7 bob 300 to before 400']);
});

test('a waiter has no tenure until the holder is gone', () => {
  const tenures = new Tenures('printer/');
  tenures.apply([put('ann', 5, { 'holdfast-held': 100 })], 100);
  tenures.apply([put('bob', 6, { since: 150 })], 150);
  expect(summaries(tenures, 160)).toEqual(['5 ann 100 to now']);
  tenures.apply([deleted('ann', 7)], 200);
  expect(summaries(tenures, 250)).toEqual(['5 ann 100 to 200', '6 bob 200 to now']);
  expect(tenures.all[1]).toMatchObject({ sinceMs: 150 });
});

test('a session that takes the lock again begins another tenure', () => {
  const tenures = new Tenures('printer/');
  for (const [revision, at] of [
    [5, 100],
    [7, 300],
  ] as const) {
    tenures.apply([put('ann', revision, { 'holdfast-held': at })], at);
    tenures.apply([deleted('ann', revision + 1)], at + 50);
  }
  expect(summaries(tenures, 400)).toEqual(['5 ann 100 to 150', '7 ann 300 to 350']);
});

test('an unknown beginning stays unknown when other claims follow', () => {
  const tenures = new Tenures('printer/');
  tenures.apply([put('ann', 5, {})], undefined);
  tenures.apply([put('bob', 6, { since: 150 })], 150);
  expect(bars(tenures.all, 200)).toMatchObject([
    { fromMs: Number.NEGATIVE_INFINITY, toMs: 200, estimated: true, tenure: { ended: false } },
  ]);
  tenures.apply([deleted('ann', 7)], 250);
  expect(summaries(tenures, 300)).toEqual(['5 ann -Infinity to 250', '6 bob 250 to now']);
});

test('readers hold at the same time: the next one says nothing about the end of the one before', () => {
  const tenures = new Tenures('printer.holdfast/read-write/');
  const reader = (event: Event): Event => {
    const key = utf8(`printer.holdfast/read-write/r/${event.kv.lease === 0xan ? 'a' : 'b'}`);
    return { ...event, kv: { ...event.kv, key } };
  };
  const ann = reader(put('ann', 5, { since: 90, 'holdfast-held': 100 }));
  tenures.apply([ann], undefined);
  tenures.apply([reader(put('bob', 6, { since: 290, 'holdfast-held': 300 }))], undefined);
  tenures.apply([{ type: 'delete', kv: { ...ann.kv, modRevision: 7 } }], undefined);
  expect(summaries(tenures, 400)).toEqual(['5 ann 100 to before 400', '6 bob 300 to now']);
});

test('a waiter that is deleted in the same revision as the holder never held', () => {
  const tenures = new Tenures('printer/');
  const waits = put('ann', 6, { since: 150 });
  const second = { ...waits, kv: { ...waits.kv, key: utf8('printer/a-1') } };
  tenures.apply([put('ann', 5, { 'holdfast-held': 100 }), second], 150);
  const both = [deleted('ann', 7), { ...second, type: 'delete' as const }];
  tenures.apply([both[0]!, { ...both[1]!, kv: { ...second.kv, modRevision: 7 } }], 200);
  expect(summaries(tenures, 300)).toEqual(['5 ann 100 to 200']);
});

test('an unknown end lies before the first known time of a later holder', () => {
  const tenures = new Tenures('printer/');
  for (const revision of [5, 7]) {
    tenures.apply([put('ann', revision, {})], undefined);
    tenures.apply([deleted('ann', revision + 1)], undefined);
  }
  tenures.apply([put('bob', 9, { 'holdfast-held': 300 })], undefined);
  expect(summaries(tenures, 400)).toEqual([
    '5 ann -Infinity to before 300',
    '7 ann -Infinity to before 300',
    '9 bob 300 to now',
  ]);
});

test('a tenure ends when its key is rewritten without the lease', () => {
  const tenures = new Tenures('printer/');
  const ann = put('ann', 5, { 'holdfast-held': 100 });
  tenures.apply([ann], 100);
  tenures.apply([{ ...ann, kv: { ...ann.kv, lease: 0n, modRevision: 6, version: 2 } }], 200);
  expect(summaries(tenures, 300)).toEqual(['5 ann 100 to 200']);
});

test('a lock below the line is another line', () => {
  const tenures = new Tenures('printer/');
  const { kv } = put('ann', 5, { 'holdfast-held': 100 });
  tenures.apply([{ type: 'put', kv: { ...kv, key: utf8('printer/tray/a') } }], 100);
  expect(tenures.all).toEqual([]);
});
