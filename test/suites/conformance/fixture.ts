/** What the conformance suite needs of an engine, and that fixture for `memory:`. */
import { ManualClock } from '../../../packages/holdfast/src/base/clock.ts';
import type { Engine } from '../../../packages/holdfast/src/engine/contract.ts';
import { MemoryTables, openOnTables } from '../../../packages/holdfast/src/engine/memory.ts';

export interface Fixture {
  readonly engine: Engine;
  /** The same store as another process sees it. Default: `engine`. */
  readonly other?: Engine | undefined;
  /** The clock by which sessions expire. Without it, the suite waits in real time. */
  readonly clock?: ManualClock | undefined;
  /** An unused prefix that ends with a slash, because fixtures may share a store. */
  readonly namespace: string;
  /** A short TTL, for the cases in which sessions expire. */
  readonly ttlMs: number;
  /** How long the suite waits for what must happen eventually. */
  readonly patienceMs?: number | undefined;
  /** Makes the store full. Without it, skip the group `a full store`. */
  fill?(): unknown;
  dispose(): Promise<void>;
}

/** `isAlone`: the case needs a store and engines of its own, because it begins a history, fills the store, or closes. */
export type OpenFixture = (options: { readonly isAlone: boolean }) => Promise<Fixture>;

export async function openMemory(): Promise<Fixture> {
  const clock = new ManualClock();
  const tables = new MemoryTables();
  const engine = openOnTables(tables, { clock });
  const fill = (): void => {
    tables.isFull = true;
  };
  return { engine, clock, namespace: 'suite/', ttlMs: 1_000, fill, dispose: () => engine.close() };
}
