/** The conformance suite's fixture for `memory:`. */

import { MemoryTables, openOnTables } from '../../../packages/holdfast/src/backend/memory.ts';
import { ManualClock } from '../../../packages/holdfast/src/base/clock.ts';
import type { BackendFixture } from '../../../packages/holdfast/src/testing/backend/fixture.ts';

export async function openMemory(): Promise<BackendFixture> {
  const clock = new ManualClock();
  const tables = new MemoryTables();
  const backend = openOnTables(tables, { clock });
  const fill = (): void => {
    tables.isFull = true;
  };
  return {
    backend,
    clock,
    namespace: 'suite/',
    ttlMs: 1_000,
    fill,
    dispose: () => backend.close(),
  };
}
