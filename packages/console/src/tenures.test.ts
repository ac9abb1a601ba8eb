import fc from 'fast-check';
import { expect, test } from 'vitest';
import type { Event } from '../../etcd/src/kv/watch.ts';
import { utf8 } from '../../holdfast/src/base/bytes.ts';
import { KeyHistory } from './key-history.ts';
import { bars, layOut, Tenures } from './tenures.ts';

const LEASES = { ann: 0xan, bob: 0xbn } as const;

function put(client: keyof typeof LEASES, revision: number, record: object): Event {
  const lease = LEASES[client];
  const value = utf8(
    JSON.stringify({ holdfast: 'exclusive', holder: client, host: '', pid: 1, ...record }),
  );
  const key = utf8(`printer/${lease.toString(16)}`);
  const kv = { key, value, lease, createRevision: revision, modRevision: revision, version: 1 };
  return { type: 'put', kv };
}

function deleted(client: keyof typeof LEASES, revision: number): Event {
  const { kv } = put(client, revision, {});
  return { type: 'delete', kv: { ...kv, lease: 0n, createRevision: 0, version: 0 } };
}

function apply(history: KeyHistory, events: readonly Event[], atMs: number | undefined): void {
  history.apply({ header: { revision: 100, epochNumber: 0 }, events, atMs });
}

function summaries(history: KeyHistory, nowMs: number): string[] {
  return bars(history.tenures.all, nowMs).map(({ tenure, fromMs, toMs }) => {
    const end = !tenure.ended ? 'now' : tenure.endedMs === undefined ? `before ${toMs}` : toMs;
    return `${tenure.token} ${tenure.holder} ${fromMs} to ${end}`;
  });
}

test('changes during the watch have a time, and a gap between holders stays a gap', () => {
  const history = new KeyHistory('printer');
  apply(history, [put('ann', 5, { sinceMs: 90, heldSinceMs: 100 })], 101);
  apply(history, [deleted('ann', 6)], 200);
  apply(history, [put('bob', 7, { sinceMs: 290, heldSinceMs: 300 })], 301);
  expect(summaries(history, 400)).toEqual(['5 ann 100 to 200', '7 bob 300 to now']);
});

test('a tenure from before the watch ended at the latest when the next one began', () => {
  const history = new KeyHistory('printer');
  apply(history, [put('ann', 5, { heldSinceMs: 100 })], undefined);
  apply(history, [deleted('ann', 6)], undefined);
  apply(history, [put('bob', 7, { heldSinceMs: 300 })], undefined);
  apply(history, [deleted('bob', 8)], undefined);
  expect(summaries(history, 400)).toEqual(['5 ann 100 to before 300', '7 bob 300 to before 400']);
});

test('a waiter has no tenure until the holder is gone', () => {
  const history = new KeyHistory('printer');
  apply(history, [put('ann', 5, { heldSinceMs: 100 })], 100);
  apply(history, [put('bob', 6, { sinceMs: 150 })], 150);
  expect(summaries(history, 160)).toEqual(['5 ann 100 to now']);
  apply(history, [deleted('ann', 7)], 200);
  expect(summaries(history, 250)).toEqual(['5 ann 100 to 200', '6 bob 200 to now']);
  expect(history.tenures.all[1]).toMatchObject({ sinceMs: 150 });
});

test('a session that takes the lock again begins another tenure', () => {
  const history = new KeyHistory('printer');
  for (const [revision, at] of [
    [5, 100],
    [7, 300],
  ] as const) {
    apply(history, [put('ann', revision, { heldSinceMs: at })], at);
    apply(history, [deleted('ann', revision + 1)], at + 50);
  }
  expect(summaries(history, 400)).toEqual(['5 ann 100 to 150', '7 ann 300 to 350']);
});

test('an unknown beginning stays unknown when other lock requests follow', () => {
  const history = new KeyHistory('printer');
  apply(history, [put('ann', 5, {})], undefined);
  apply(history, [put('bob', 6, { sinceMs: 150 })], 150);
  expect(bars(history.tenures.all, 200)).toMatchObject([
    { fromMs: Number.NEGATIVE_INFINITY, toMs: 200, estimated: true, tenure: { ended: false } },
  ]);
  apply(history, [deleted('ann', 7)], 250);
  expect(summaries(history, 300)).toEqual(['5 ann -Infinity to 250', '6 bob 250 to now']);
});

test('readers hold at the same time: the next one says nothing about the end of the one before', () => {
  const history = new KeyHistory('printer');
  const ann = put('ann', 5, { holdfast: 'shared', sinceMs: 90, heldSinceMs: 100 });
  apply(history, [ann], undefined);
  apply(
    history,
    [put('bob', 6, { holdfast: 'shared', sinceMs: 290, heldSinceMs: 300 })],
    undefined,
  );
  apply(history, [{ type: 'delete', kv: { ...ann.kv, modRevision: 7 } }], undefined);
  expect(summaries(history, 400)).toEqual(['5 ann 100 to before 400', '6 bob 300 to now']);
});

test('a waiter that is deleted in the same revision as the holder never held', () => {
  const history = new KeyHistory('printer');
  const waits = put('ann', 6, { sinceMs: 150 });
  const second = { ...waits, kv: { ...waits.kv, key: utf8('printer/a-1') } };
  apply(history, [put('ann', 5, { heldSinceMs: 100 }), second], 150);
  const both = [deleted('ann', 7), { ...second, type: 'delete' as const }];
  apply(history, [both[0]!, { ...both[1]!, kv: { ...second.kv, modRevision: 7 } }], 200);
  expect(summaries(history, 300)).toEqual(['5 ann 100 to 200']);
});

test('an unknown end lies before the first known time of a later holder', () => {
  const history = new KeyHistory('printer');
  for (const revision of [5, 7]) {
    apply(history, [put('ann', revision, {})], undefined);
    apply(history, [deleted('ann', revision + 1)], undefined);
  }
  apply(history, [put('bob', 9, { heldSinceMs: 300 })], undefined);
  expect(summaries(history, 400)).toEqual([
    '5 ann -Infinity to before 300',
    '7 ann -Infinity to before 300',
    '9 bob 300 to now',
  ]);
});

test('a tenure ends when its key is rewritten without the lease', () => {
  const history = new KeyHistory('printer');
  const ann = put('ann', 5, { heldSinceMs: 100 });
  apply(history, [ann], 100);
  apply(history, [{ ...ann, kv: { ...ann.kv, lease: 0n, modRevision: 6, version: 2 } }], 200);
  expect(summaries(history, 300)).toEqual(['5 ann 100 to 200']);
});

test('a lock below the name has another queue', () => {
  const history = new KeyHistory('printer');
  const { kv } = put('ann', 5, { heldSinceMs: 100 });
  apply(history, [{ type: 'put', kv: { ...kv, key: utf8('printer/tray/a') } }], 100);
  expect(history.tenures.all).toEqual([]);
});

test('no bar overlaps an exclusive one, whatever the clocks say', () => {
  const time = fc.option(fc.nat(120), { nil: undefined });
  const holds = fc.array(fc.tuple(fc.constantFrom('exclusive', 'shared'), time, time));
  fc.assert(
    fc.property(holds, (all) => {
      const tenures = new Tenures();
      for (const [token, [mode, heldSinceMs, seenMs]] of all.entries())
        tenures.observe([{ token, generation: 0, session: 's', mode, heldSinceMs }], seenMs);
      const extents = layOut(bars(tenures.all, 100), (ms) => Math.max(0, ms));
      const isShared = (at: number) => all[at]![0] === 'shared';
      return extents.every(({ right }, i) =>
        extents.every(({ left }, j) => j <= i || right <= left || (isShared(i) && isShared(j))),
      );
    }),
  );
});
