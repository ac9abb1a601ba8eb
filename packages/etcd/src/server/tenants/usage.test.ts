import { expect, test } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { Usage } from './usage.ts';

test('the keys that a tenant had before the start count exactly, also beyond the first page', async () => {
  await using kv = await openMemoryKv();
  const put = (key: string) => ({ type: 'put', key: utf8(key), value: utf8('vv') }) as const;
  for (let first = 1_000; first < 2_100; first += 100) {
    await kv.txn({ success: Array.from({ length: 100 }, (_, at) => put(`t/${first + at}`)) });
  }
  await kv.txn({ success: [put('u/other')] });
  const usage = new Usage(kv, utf8('t/'));
  await usage.follow();
  // Each key has four bytes without the prefix, and each value has two.
  const limits = { keys: 1_101, bytes: 6_610 };
  expect(usage.reserve({ keys: 2, bytes: 0 }, limits)).toBeUndefined();
  expect(usage.reserve({ keys: 0, bytes: 11 }, limits)).toBeUndefined();
  expect(usage.reserve({ keys: 1, bytes: 10 }, limits)).toBeDefined();
  await usage.close();
});
