/** Runs the backend and primitive conformance suites as both a directory's owner and a guest. */
import { describe, it } from 'vitest';
import { openDirectory } from '../../../../../test/suites/conformance/directory.ts';
import { advanceRealTime } from '../../../../../test/suites/primitives/real-time.ts';
import { runPrimitives } from '../../../../../test/suites/primitives/run.ts';
import { ManualClock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { backendSuite } from '../../testing/backend/suite.ts';

for (const role of ['owner', 'guest'] as const) {
  const open = () => openDirectory(role, new ManualClock());
  describe(`the ${role} of a directory satisfies the backend contract`, () => {
    for (const { name, run } of backendSuite({ open })) it(name, run);
  });
}

runPrimitives(
  { describe, it: it.concurrent },
  {
    name: 'the guest of a directory',
    open: async () => ({
      ...(await openDirectory('guest')),
      clock: systemClock,
      advance: advanceRealTime,
    }),
  },
);
