/**
 * Metrics for the server's store. A remote store only reports its status, so we omit the other
 * metrics instead of reporting zero.
 */

import { abortAfter, collectors, type Reading, VERSION } from 'holdfast/internal';
import { Counter, Gauge, type Registry } from 'prom-client';
import type { KvMetricsSnapshot, Status } from '../../kv/contract.ts';
import { ALARM_NAMES } from '../../kv/model/status.ts';
import type { Backend } from '../backend.ts';
import { EMULATED_VERSION } from '../services/maintenance.ts';
import { Durations, registerDurations } from './durations.ts';

/** A store that does not report its status within this time counts as one without a leader. */
const STATUS_TIMEOUT_MS = 1_000;
const COMMIT_METRICS = [
  'holdfast_store_commit_seconds',
  'etcd_disk_backend_commit_duration_seconds',
  'etcd_disk_wal_fsync_duration_seconds',
];

/** The help text of each metric, and the function that reads its value. */
type Table = Readonly<Record<string, readonly [help: string, read: () => Reading]>>;

export class StoreMetrics {
  readonly #backend: Backend;
  #status: Status | undefined;
  #pendingRead: Promise<void> | undefined;
  #leaderChanges = 0;
  #lastLeader: string | undefined;

  constructor(registry: Registry, backend: Backend) {
    this.#backend = backend;
    const { gauge, counter } = collectors(registry, { Counter, Gauge });
    for (const [name, [help, read]] of Object.entries(this.#gauges())) {
      gauge(name, help, read);
    }
    for (const [name, [help, read]] of Object.entries(this.#counters())) {
      counter(name, help, read);
    }
    if (!backend.kv.metrics) return;
    const help = 'Time from evaluating a group commit until it is durable.';
    const commits = new Durations();
    for (const name of COMMIT_METRICS) {
      registerDurations(registry, { name, help }, () => commits.values(name));
    }
    backend.kv.metrics.onCommit((ms) => commits.observe(ms / 1_000));
  }

  /** Reads the store's status before the metrics are rendered. Never throws. */
  refresh(): Promise<void> {
    this.#pendingRead ??= this.#readStatus().finally(() => {
      this.#pendingRead = undefined;
    });
    return this.#pendingRead;
  }

  async #readStatus(): Promise<void> {
    const { kv, options } = this.#backend;
    const { clock } = options;
    const { signal, unlink } = abortAfter(clock, STATUS_TIMEOUT_MS, undefined);
    try {
      this.#status = await kv.status({ signal });
    } catch {
      this.#status = undefined;
    } finally {
      unlink();
    }
    this.#countLeaderChange();
  }

  #countLeaderChange(): void {
    const { leader = 0n, term } = this.#status ?? {};
    if (leader === 0n) return;
    const present = `${leader} ${term}`;
    if (this.#lastLeader !== undefined && this.#lastLeader !== present) this.#leaderChanges++;
    this.#lastLeader = present;
  }

  #gauges(): Table {
    const snapshot = (name: keyof KvMetricsSnapshot) => () => this.#snapshot(name);
    const status = (name: 'sizeBytes' | 'sizeInUseBytes') => () => this.#status?.[name];
    const revision = (): number => this.#backend.highestHeader.revision;
    const isLed = (): boolean => this.#status !== undefined && this.#status.leader !== 0n;
    const leads = (): boolean => isLed() && this.#status!.leader === this.#status!.memberId;
    const alarms = (): Reading => {
      const active = this.#status?.alarms;
      return active && ALARM_NAMES.map((alarm) => [{ alarm }, Number(active.includes(alarm))]);
    };
    const version = (): Reading => [[{ server_version: EMULATED_VERSION }, 1]];
    return {
      'holdfast_build_info{version}': [
        'The version of Holdfast.',
        () => [[{ version: VERSION }, 1]],
      ],
      holdfast_revision: ['Latest revision sent in a response.', revision],
      holdfast_leases: ['Live leases.', snapshot('leases')],
      holdfast_watchers: [
        'Watches on the store, including one for each server.',
        snapshot('watches'),
      ],
      holdfast_watch_lag_revisions: [
        'How many revisions the slowest watch is behind.',
        snapshot('watchLagRevisions'),
      ],
      'holdfast_alarm{alarm}': ['Whether an alarm is active.', alarms],
      etcd_server_has_leader: [
        'Whether the store responds and has a leader.',
        () => Number(isLed()),
      ],
      etcd_server_is_leader: ['Whether this member is the leader.', () => Number(leads())],
      etcd_server_proposals_committed_total: ['Latest revision sent in a response.', revision],
      etcd_server_proposals_applied_total: ['Latest revision sent in a response.', revision],
      etcd_mvcc_db_total_size_in_bytes: ['Size of the store in bytes.', status('sizeBytes')],
      etcd_mvcc_db_total_size_in_use_in_bytes: [
        'Bytes of the store that are in use.',
        status('sizeInUseBytes'),
      ],
      'etcd_server_version{server_version}': [
        'The etcd version that the server is compatible with.',
        version,
      ],
    };
  }

  #counters(): Table {
    return {
      holdfast_lease_expired_total: ['Leases that expired.', () => this.#snapshot('leasesExpired')],
      holdfast_renew_late_total: [
        'Renewals that arrived with less than a third of the TTL left.',
        () => this.#snapshot('renewalsLate'),
      ],
      etcd_server_leader_changes_seen_total: [
        'Leader or term changes observed when metrics were scraped.',
        () => this.#leaderChanges,
      ],
    };
  }

  #snapshot(name: keyof KvMetricsSnapshot): number | undefined {
    return this.#backend.kv.metrics?.read()?.[name];
  }
}
