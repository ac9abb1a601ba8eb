import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { openFileKv } from '../../src/kv/file/kv.ts';

const MIB = 2 ** 20;
const QUOTA_BYTES = 16 * MIB;

let path: string;
beforeEach(() => {
  path = mkdtempSync(join(tmpdir(), 'holdfast-memory-'));
});
afterEach(() => rmSync(path, { recursive: true }));

test('a full store that is overwritten during checkpoints takes little more than its quota', async () => {
  const kv = await openFileKv(path, {
    quotaBytes: QUOTA_BYTES,
    retainBytes: MIB,
    checkpointEveryBytes: MIB,
  });
  const value = new Uint8Array(100_000).fill(1);
  const put = (key: number): Promise<unknown> =>
    kv.txn({ success: [{ type: 'put', key: utf8(`${key}`), value }] });
  for (let key = 0; key < 120; key++) await put(key);
  let most = 0;
  const overwrite = async (first: number): Promise<void> => {
    for (let key = first; key < first + 30; key++) {
      await put(key % 120);
      most = Math.max(most, (await kv.status()).sizeInUseBytes);
    }
  };
  await Promise.all([0, 30, 60, 90].map(overwrite));
  await kv.close();
  // Usually 1.2 times the quota. If commits did not wait for checkpoints, it would be 2.4 times.
  expect(most).toBeLessThan((1 + 5 / 16) * QUOTA_BYTES + 4 * MIB);
});
