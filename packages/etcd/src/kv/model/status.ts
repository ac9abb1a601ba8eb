/** The status and metrics that a kv reports. */
import type { Header, Revision } from './transaction.ts';

export const ALARM_NAMES = ['no-space', 'corrupt'] as const;
export type AlarmName = (typeof ALARM_NAMES)[number];

export interface Status {
  readonly header: Header;
  /** Identifies the store. It stays the same after `holdfast store restore`. */
  readonly clusterId: bigint;
  readonly memberId: bigint;
  readonly compactRevision: Revision;
  readonly leader: bigint;
  readonly term: bigint;
  readonly version: string;
  /** Bytes on disk, or in memory if the kv keeps all data there. */
  readonly sizeBytes: number;
  readonly sizeInUseBytes: number;
  /** The limit of `sizeInUseBytes`; absent if the kv does not know one. */
  readonly quotaBytes?: number;
  readonly alarms: readonly AlarmName[];
}

export interface KvMetricsSnapshot {
  readonly leases: number;
  /** Leases that expired since the store was opened. */
  readonly leasesExpired: number;
  /** Renewals since then that came with less than a third of the TTL left. */
  readonly renewalsLate: number;
  readonly watches: number;
  /** How many revisions the slowest watch is behind. */
  readonly watchLagRevisions: number;
}
