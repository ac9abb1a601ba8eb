import { expect, test } from 'vitest';
import { utf8 } from '../src/base/bytes.ts';
import type { KeyValue } from '../src/kv/model/transaction.ts';
import { ClaimIndex } from './claim-index.ts';

const HEADER = { revision: 5, era: 0 };

function claim(name: string, revision: number, lease = 0x7a3fn): KeyValue {
  const at = { createRevision: 5, modRevision: revision, version: revision - 4 };
  return { key: utf8(`${name}/7a3f`), value: utf8(''), lease, ...at };
}

test('a key that is rewritten without its lease still counts as a key, but is no claim', () => {
  const jobs = claim('jobs', 5);
  const index = new ClaimIndex({ header: HEADER, kvs: [jobs], more: false, count: 1 });
  index.put(jobs);
  expect(index.snapshot()).toMatchObject({ keys: 1, lines: [{ name: 'jobs' }] });
  const event = { type: 'put' as const, kv: claim('jobs', 6, 0n) };
  index.apply({ header: { revision: 6, era: 0 }, events: [event], atMs: 1 });
  expect(index.snapshot()).toMatchObject({ keys: 1, lines: [], header: { revision: 6 } });
});

test('keys after the last one that was read are counted, but are no claims', () => {
  const jobs = claim('jobs', 5);
  const index = new ClaimIndex({ header: HEADER, kvs: [jobs], more: true, count: 9 });
  const event = { type: 'put' as const, kv: claim('work', 5) };
  index.apply({ header: HEADER, events: [event], atMs: 1 });
  expect(index.snapshot()).toMatchObject({ keys: 10, lines: [], scannedTo: 'jobs/7a3f' });
});
