import { describe, it } from 'vitest';
import { advanceManualClock } from '../../../test/suites/recipes/manual-time.ts';
import { runRecipes } from '../../../test/suites/recipes/run.ts';
import type { Fixture } from '../../../test/suites/recipes/world.ts';
import { ManualClock } from '../src/base/clock.ts';
import { openMemoryEngine } from '../src/engine/memory.ts';

async function open(): Promise<Fixture> {
  const clock = new ManualClock();
  const engine = openMemoryEngine({ clock });
  const advance = advanceManualClock(clock);
  return {
    engine,
    clock,
    namespace: 'suite/',
    ttlMs: 1_000,
    advance,
    dispose: () => engine.close(),
  };
}

runRecipes({ describe, it }, { name: 'memory', open });
