/** The fixture that the conformance suite uses to test a backend. */

import type { Backend } from '../../backend/contract.ts';
import type { ManualClock } from '../../base/clock.ts';

/** @beta */
export interface BackendFixture {
  readonly backend: Backend;
  /**
   * A second connection to the same store, standing in for another process. Defaults to `backend`.
   */
  readonly other?: Backend | undefined;
  /** The clock that controls session expiration. If you omit it, the suite waits in real time. */
  readonly clock?: ManualClock | undefined;
  /** An unused prefix that ends with a slash. It isolates fixtures that share a store. */
  readonly namespace: string;
  /** A short TTL for the cases that wait for a session to expire. */
  readonly ttlMs: number;
  /** How long the suite waits for an expected event before failing. */
  readonly patienceMs?: number | undefined;
  /**
   * Fills the store to capacity. If you omit it, skip the cases whose names start with
   * `a full store`.
   */
  fill?(): unknown;
  dispose(): Promise<void>;
}

/**
 * Opens a fixture. If `isAlone` is true, the case needs its own store and backends, because it
 * starts a new epoch, fills the store, or closes the backend.
 * @beta
 */
export type OpenBackendFixture = (options: {
  readonly isAlone: boolean;
}) => Promise<BackendFixture>;
