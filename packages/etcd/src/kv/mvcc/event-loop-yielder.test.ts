/** Tests that calls served from memory don't starve the event loop. */
import { expect, test } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import type { Kv } from '../contract.ts';
import { openMemoryKv } from '../memory/kv.ts';

const key = utf8('k');
const LEASE = 7n;
const CALLS: Readonly<Record<string, (kv: Kv) => Promise<unknown>>> = {
  reads: (kv) => kv.range({ key }),
  'read-only transactions': (kv) => kv.txn({ success: [{ type: 'range', key }] }),
  writes: (kv) => kv.txn({ success: [{ type: 'put', key }] }),
  renewals: (kv) => kv.keepAlive(LEASE),
  'questions about a lease': (kv) => kv.leaseInfo(LEASE),
  'questions about the status': (kv) => kv.status(),
};

test.each(Object.entries(CALLS))('%s in a loop do not stop the event loop', async (_, call) => {
  const clock = new ManualClock();
  const kv = await openMemoryKv({ clock });
  await kv.grantLease({ id: LEASE, ttlMs: 60_000 });
  let hasRun = false;
  setImmediate(() => {
    hasRun = true;
  });
  for (let calls = 0; calls < 1_000 && !hasRun; calls++) {
    clock.advanceTo(clock.now() + 1);
    await call(kv);
  }
  expect(hasRun).toBe(true);
  await kv.close();
});
