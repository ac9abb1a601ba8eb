/** Calls that are answered from memory let the event loop run. */
import { expect, test } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import type { Kv } from '../contract.ts';
import { openMemoryKv } from '../memory/kv.ts';

const key = utf8('k');
const LEASE = 7n;
const CALLS: Readonly<Record<string, (engine: Kv) => Promise<unknown>>> = {
  reads: (engine) => engine.range({ key }),
  'read-only transactions': (engine) => engine.txn({ success: [{ type: 'range', key }] }),
  writes: (engine) => engine.txn({ success: [{ type: 'put', key }] }),
  renewals: (engine) => engine.keepAlive(LEASE),
  'questions about a lease': (engine) => engine.leaseInfo(LEASE),
  'questions about the status': (engine) => engine.status(),
};

test.each(Object.entries(CALLS))('%s in a loop do not stop the event loop', async (_, call) => {
  const clock = new ManualClock();
  const engine = await openMemoryKv({ clock });
  await engine.grantLease({ id: LEASE, ttlMs: 60_000 });
  let hasRun = false;
  setImmediate(() => {
    hasRun = true;
  });
  for (let calls = 0; calls < 1_000 && !hasRun; calls++) {
    clock.advanceTo(clock.now() + 1);
    await call(engine);
  }
  expect(hasRun).toBe(true);
  await engine.close();
});
