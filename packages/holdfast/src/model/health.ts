/** What `holdfast doctor` learns from a server. */

/** `serverMs` was read between two readings of the local clock. */
export interface ClockReading {
  readonly beforeMs: number;
  readonly serverMs: number;
  readonly afterMs: number;
  /** Some servers only report whole seconds. */
  readonly precisionMs?: number;
}

/** What `readHealth` in `@holdfast/etcd` reports. */
export interface EtcdHealth {
  /** This is `undefined` if etcd didn't report its version. */
  readonly version: string | undefined;
  /** Why this version shouldn't be used in production, and what to upgrade to. */
  readonly versionWarning: string | undefined;
  readonly isCorrupt: boolean;
  readonly isFull: boolean;
  /** This is `undefined` if etcd didn't report its time. */
  readonly clock: ClockReading | undefined;
}
