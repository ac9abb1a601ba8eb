/** Runs the shipped conformance suite on the small engine, with `node:test`. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect } from 'holdfast';
import { ManualClock } from 'holdfast/testing';
import { engineSuite } from 'holdfast/testing/suites';
import { SmallEngine } from './small-engine.ts';

const suite = engineSuite({
  async open() {
    const clock = new ManualClock();
    const engine = new SmallEngine(clock);
    const fill = (): void => {
      engine.isFull = true;
    };
    return {
      engine,
      clock,
      namespace: 'suite/',
      ttlMs: 1_000,
      fill,
      dispose: () => engine.close(),
    };
  },
});

for (const { name, run } of suite) test(name, run);

test('a client takes turns at a lock of the engine', async (context) => {
  const locks = await connect(new SmallEngine(new ManualClock()));
  context.after(() => locks.close());
  const take = () => locks.withLock('report', async ({ token }) => token);
  const [first, second] = await Promise.all([take(), take()]);
  assert(first < second);
});
