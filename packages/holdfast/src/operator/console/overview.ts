/**
 * Caches one survey of the stores for everyone viewing a console, and trims it to what the page
 * shows.
 */

import { type Diagnosis, diagnose } from '../diagnosis/diagnose.ts';
import { ADVICE, listLongest, type Observations } from '../diagnosis/findings.ts';
import type { JobsDiagnosis } from '../diagnosis/job-findings.ts';
import type { Stores } from '../stores.ts';
import { shortenQueue } from './lock-requests.ts';
import type { Overview } from './protocol.ts';

/**
 * More expensive surveys run less often, so that an open console puts little load on the backend.
 */
const PAUSE_MS = { min: 1_000, perLock: 1, perSurveyMs: 4 };
const TOP = 5;
const ROWS_MAX = 1_000;

const NO_LOCKS = {
  atMs: 0,
  queues: [],
  contention: [],
  schedules: [],
  rejections: [],
  failingLeaders: [],
};

const latest = new WeakMap<Stores, { readonly result: Promise<Diagnosis>; untilMs: number }>();

/** Throws a store's error if no store could be read. */
export async function readOverview(stores: Stores, hasQueues: boolean): Promise<Overview> {
  const { clock } = stores;
  const known = latest.get(stores);
  const shared = known && clock.now() < known.untilMs ? known : startSurvey(stores);
  const { atMs, locks, jobs, findings, gaps } = await shared.result;
  if (!locks && !jobs && gaps[0]) throw gaps[0].error;
  const seen: Observations = locks ?? NO_LOCKS;
  const { queues } = seen;
  return {
    ageMs: clock.wall() - atMs,
    nextInMs: Math.ceil(shared.untilMs - clock.now()),
    backend: locks && stores.backendName,
    database: jobs && toOverview(jobs),
    connected: (['backend', 'database'] as const).filter(
      (store) => (store === 'backend' ? locks : jobs) || gaps.some((gap) => gap.store === store),
    ),
    troubles: Object.keys(ADVICE)
      .map((kind) => findings.filter((one) => one.kind === kind))
      .filter(({ length }) => length > 0)
      .map((all) => ({ count: all.length, first: all.slice(0, TOP) })),
    gaps: gaps.map(({ text }) => text),
    incomplete: listIncomplete({ locks, gaps }),
    unlisted: locks?.unlisted ?? [],
    held: queues.reduce((sum, { holders }) => sum + holders.length, 0),
    waiting: queues.reduce((sum, { waiters }) => sum + waiters.length, 0),
    schedules: seen.schedules.length + (jobs?.schedules.length ?? 0),
    waits: listLongest(seen, 'waiters').slice(0, TOP),
    holds: listLongest(seen, 'holders').slice(0, TOP),
    contention: seen.contention.slice(0, TOP),
    rejected: seen.rejections.reduce((sum, { times }) => sum + times, 0),
    rejections: seen.rejections.slice(0, ROWS_MAX),
    queues: hasQueues ? queues.map(shortenQueue) : undefined,
    deadlocked: findings.flatMap(({ cycle = [] }) => cycle.map(({ name }) => name)),
  };
}

/** Clears the cache after an action, so that the page shows its result immediately. */
export function forgetSurvey(stores: Stores): void {
  latest.delete(stores);
}

function listIncomplete({
  locks,
  gaps,
}: Pick<Diagnosis, 'locks' | 'gaps'>): Overview['incomplete'] {
  if (!locks) return ['locks', 'summaries', 'schedules', 'rejected writes', 'failing leaders'];
  const lacksDatabase = gaps.some(({ store, error }) => store === 'database' && error);
  return lacksDatabase ? [...locks.incomplete, 'schedules'] : locks.incomplete;
}

function toOverview({
  schedules,
  effects,
  retriedEffects,
  examples,
  ...overview
}: JobsDiagnosis): Overview['database'] {
  return overview;
}

function startSurvey(stores: Stores) {
  const { clock } = stores;
  const beganMs = clock.now();
  const shared = { result: diagnose(stores), untilMs: Number.POSITIVE_INFINITY };
  void shared.result.then(({ locks, gaps }) => {
    // Time spent waiting for an unresponsive store doesn't count as load on it.
    const tookMs = gaps.some(({ error }) => error) ? 0 : clock.now() - beganMs;
    const pauseMs = (locks?.queues.length ?? 0) * PAUSE_MS.perLock + tookMs * PAUSE_MS.perSurveyMs;
    shared.untilMs = clock.now() + Math.max(PAUSE_MS.min, pauseMs);
  });
  latest.set(stores, shared);
  return shared;
}
