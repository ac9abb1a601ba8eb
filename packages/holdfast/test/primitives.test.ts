/** Runs the primitives conformance suite on the in-memory backend. */

import { describe, it } from 'vitest';
import { advanceManualClock } from '../../../test/suites/primitives/manual-time.ts';
import { runPrimitives } from '../../../test/suites/primitives/run.ts';
import type { Fixture } from '../../../test/suites/primitives/world.ts';
import { openMemoryBackend } from '../src/backend/memory.ts';
import { ManualClock } from '../src/base/clock.ts';

async function open(): Promise<Fixture> {
  const clock = new ManualClock();
  const backend = openMemoryBackend({ clock });
  const advance = advanceManualClock(clock);
  return {
    backend,
    clock,
    namespace: 'suite/',
    ttlMs: 1_000,
    advance,
    dispose: () => backend.close(),
  };
}

runPrimitives({ describe, it }, { name: 'memory', open });
