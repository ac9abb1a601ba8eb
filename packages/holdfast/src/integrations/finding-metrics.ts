/**
 * Exports the problems that the console reports as metrics, along with the state of jobs and
 * schedules.
 */
import { Gauge, type Registry, type RegistryContentType } from 'prom-client';
import type { LockClient } from '../client/client.ts';
import { invalidArgument } from '../model/errors.ts';
import type { JobOperations } from '../model/job-operations.ts';
import { type Diagnosis, diagnose } from '../operator/diagnosis/diagnose.ts';
import { ADVICE } from '../operator/diagnosis/findings.ts';
import { fromDatabaseSchedule } from '../operator/schedule-rows.ts';
import { findStores, type Stores } from '../operator/stores.ts';

/** How long a scrape waits for the stores. It's well below the usual scrape timeout. */
const WAIT_MS = 4_000;
const UNFINISHED = ['delayed', 'waiting', 'running', 'in-doubt', 'failed'] as const;
const SCHEDULE_STATES = ['waiting', 'running', 'paused', 'late'] as const;

interface Metric {
  readonly name: string;
  readonly help: string;
  readonly labelNames: readonly string[];
  record(gauge: Gauge, seen: Diagnosis): void;
}

const METRICS: readonly Metric[] = [
  {
    name: 'holdfast_findings',
    help: 'Problems that need attention, by kind. "unread" counts the sources that could not be read.',
    labelNames: ['kind'],
    record(gauge, { locks, jobs, findings, gaps }) {
      gauge.inc({ kind: 'unread' }, gaps.length);
      if (locks ?? jobs) for (const kind of Object.keys(ADVICE)) gauge.inc({ kind }, 0);
      for (const { kind } of findings) gauge.inc({ kind });
    },
  },
  {
    name: 'holdfast_jobs',
    help: 'Unfinished jobs and scheduled runs in the database.',
    labelNames: ['name', 'state'],
    record(gauge, { jobs }) {
      for (const { name, counts } of jobs?.names ?? [])
        for (const state of UNFINISHED) gauge.inc({ name, state }, counts[state] ?? 0);
    },
  },
  {
    name: 'holdfast_stored_schedule_state',
    help: 'Whether a schedule stored in the lock backend or database is in this state, even if no process is running it.',
    labelNames: ['schedule', 'store', 'state'],
    record(gauge, seen) {
      for (const { name: schedule, store, state: present } of listSchedules(seen))
        for (const state of SCHEDULE_STATES)
          gauge.set({ schedule, store, state }, Number(state === present));
    },
  },
  {
    name: 'holdfast_stored_schedule_last_success_timestamp_seconds',
    help: 'Time of the last successful run for each schedule stored in the lock backend or database.',
    labelNames: ['schedule', 'store'],
    record(gauge, seen) {
      for (const { name: schedule, store, lastCompletedMs } of listSchedules(seen))
        if (lastCompletedMs) gauge.set({ schedule, store }, lastCompletedMs / 1_000);
    },
  },
];

/**
 * Exports the problems that `holdfast doctor` finds, such as failed jobs and late schedules, as Prometheus metrics. Pass lock
 * clients or `Holdfast` objects. Each scrape reads all locks and unfinished jobs in their namespace, so register this in only
 * one process.
 */
export function findingMetrics(
  registry: Registry<RegistryContentType>,
  ...sources: readonly (LockClient | JobOperations)[]
): void {
  if (typeof registry?.registerMetric !== 'function' || sources.length === 0)
    throw invalidArgument(
      'findingMetrics needs a prom-client registry and at least one source. Call findingMetrics(registry, locks) or findingMetrics(registry, holdfast).',
    );
  const stores = sources.map(findStores);
  // A registry collects its gauges concurrently, so they can share one diagnosis.
  let reading: Promise<Diagnosis[]> | undefined;
  for (const { record, ...metric } of METRICS) {
    new Gauge({
      ...metric,
      registers: [registry as Registry],
      async collect() {
        reading ??= diagnoseAll(stores);
        const all = await reading;
        reading = undefined;
        this.reset();
        for (const seen of all) record(this, seen);
      },
    });
  }
}

/** Reads a client only once, even if several guards share it. */
function diagnoseAll(all: readonly Stores[]): Promise<Diagnosis[]> {
  const clients = new Set<LockClient | undefined>();
  const ifNew = (locks: LockClient | undefined): LockClient | undefined => {
    if (clients.has(locks)) return undefined;
    clients.add(locks);
    return locks;
  };
  return Promise.all(
    all.map((stores) =>
      diagnose({ ...stores, findClient: () => stores.findClient().then(ifNew) }, WAIT_MS),
    ),
  );
}

function listSchedules({ locks, jobs }: Diagnosis) {
  const inBackend = (locks?.schedules ?? []).map((one) => ({ ...one, store: 'backend' }));
  const inDatabase = (jobs?.schedules ?? [])
    .map(fromDatabaseSchedule)
    .map((one) => ({ ...one, store: 'database' }));
  return [...inBackend, ...inDatabase];
}
