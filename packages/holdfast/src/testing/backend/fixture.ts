/** What the conformance suite needs of a backend. */

import type { Backend } from '../../backend/contract.ts';
import type { ManualClock } from '../../base/clock.ts';

/** @beta */
export interface BackendFixture {
  readonly backend: Backend;
  /** The same store as another process sees it. Default: `backend`. */
  readonly other?: Backend | undefined;
  /** The clock by which sessions expire. Without it, the suite waits in real time. */
  readonly clock?: ManualClock | undefined;
  /** An unused prefix that ends with a slash, because fixtures may share a store. */
  readonly namespace: string;
  /** A short TTL, for the cases in which sessions expire. */
  readonly ttlMs: number;
  /** How long the suite waits for what must happen eventually. */
  readonly patienceMs?: number | undefined;
  /** Makes the store full. Without it, leave out the cases whose names begin with `a full store`. */
  fill?(): unknown;
  dispose(): Promise<void>;
}

/** `isAlone`: the case needs a store and backends of its own, because it begins an epoch, fills the store, or closes. @beta */
export type OpenBackendFixture = (options: {
  readonly isAlone: boolean;
}) => Promise<BackendFixture>;
