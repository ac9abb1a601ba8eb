/**
 * Types for the conformance suite.
 *
 * Each case is named after a rule in the key-value contract, and throws if that rule is violated.
 * Cases don't depend on a test framework or a particular store. They only use relative revisions
 * and keys under their own prefix, so the suite can run against a real server that already has
 * data.
 */

import type { Fixture, TestStore } from './test-store.ts';

/** Abilities that a case needs in addition to the kv contract. */
export type KvFeature =
  /** A manual clock. Lease cases that do not require it wait in real time if the fixture has none. */
  | 'clock'
  /** The store can be closed and opened again with the same data. */
  | 'reopen'
  /** The case can choose the space quota. */
  | 'quota'
  /** The case may compact the store, which is not possible on a shared one. */
  | 'compaction'
  /** The store has an `operator`. */
  | 'operator'
  /** The case may raise the epoch number. */
  | 'epoch';

interface OpenOptions {
  /** The space quota in bytes. Set for cases that need `quota`. */
  readonly quotaBytes?: number;
}

export type OpenKvFixture = (options: OpenOptions) => Promise<Fixture>;

export interface ConformanceCase {
  readonly group: string;
  /** A sentence that states the rule. `Skip` refers to it. */
  readonly name: string;
  readonly needs?: readonly KvFeature[];
  readonly options?: OpenOptions;
  run(store: TestStore): Promise<void>;
}

/** A case without its group. */
export type CaseBody = Omit<ConformanceCase, 'group'>;

export function group(name: string, cases: readonly CaseBody[]): readonly ConformanceCase[] {
  return cases.map((body) => ({ group: name, ...body }));
}

/** Cases to skip, by name or by need, with the reason. */
export type Skip =
  | { readonly reason: string; readonly cases: readonly string[] }
  | { readonly reason: string; readonly needs: readonly KvFeature[] };
