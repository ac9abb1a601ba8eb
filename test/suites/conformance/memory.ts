/** The fixture of the conformance suite for `memory:`. */
import { ManualClock } from '../../../packages/holdfast/src/base/clock.ts';
import { MemoryTables, openOnTables } from '../../../packages/holdfast/src/engine/memory.ts';
import type { EngineFixture } from '../../../packages/holdfast/src/testing/engine/fixture.ts';

export async function openMemory(): Promise<EngineFixture> {
  const clock = new ManualClock();
  const tables = new MemoryTables();
  const engine = openOnTables(tables, { clock });
  const fill = (): void => {
    tables.isFull = true;
  };
  return { engine, clock, namespace: 'suite/', ttlMs: 1_000, fill, dispose: () => engine.close() };
}
