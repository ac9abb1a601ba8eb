/** The suites of the contract and of the recipes, for the owner of a directory and for a guest. */
import { describe, it } from 'vitest';
import { openDirectory } from '../../../../../test/suites/conformance/directory.ts';
import { advanceRealTime } from '../../../../../test/suites/recipes/real-time.ts';
import { runRecipes } from '../../../../../test/suites/recipes/run.ts';
import { ManualClock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { engineSuite } from '../../testing/engine/suite.ts';

for (const role of ['owner', 'guest'] as const) {
  const open = () => openDirectory(role, new ManualClock());
  describe(`the ${role} of a directory keeps the engine contract`, () => {
    for (const { name, run } of engineSuite({ open })) it(name, run);
  });
}

runRecipes(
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
