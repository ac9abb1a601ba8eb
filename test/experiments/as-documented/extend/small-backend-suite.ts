/** Runs the published conformance suite against `SmallBackend`, using `node:test`. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect } from 'holdfast';
import { ManualClock } from 'holdfast/testing';
import { backendSuite } from 'holdfast/testing/suites';
import { SmallBackend } from './small-backend.ts';

const suite = backendSuite({
  async open() {
    const clock = new ManualClock();
    const backend = new SmallBackend(clock);
    const fill = (): void => {
      backend.isFull = true;
    };
    return {
      backend,
      clock,
      namespace: 'suite/',
      ttlMs: 1_000,
      fill,
      dispose: () => backend.close(),
    };
  },
});

for (const { name, run } of suite) test(name, run);

test('a client takes turns at a lock of the backend', async (context) => {
  const locks = await connect(new SmallBackend(new ManualClock()));
  context.after(() => locks.close());
  const take = () => locks.withLock('report', async ({ token }) => token);
  const [first, second] = await Promise.all([take(), take()]);
  assert(first < second);
});
