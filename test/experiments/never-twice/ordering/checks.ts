/**
 * Checks the guarantees about delays and ordering keys against the rows that the handlers wrote.
 * Each check either throws or returns its statistics.
 */
import assert from 'node:assert/strict';
import { isDeepStrictEqual } from 'node:util';
import { TTL_MS } from '../jobs/messages.ts';
import type { Counts } from '../jobs/stage.ts';
import type { Entry } from './application.ts';
import { type Cancel, countLostUpdates, type Enqueued, type Evidence } from './history.ts';
import { LONG_DELAY_MS } from './workload.ts';

const EVENTS = [
  'running jobs cancelled by ID',
  'running jobs cancelled by key',
  'failed jobs retried',
  'bulk retries that skipped jobs',
  'cancelled jobs retried',
  'producer commits',
  'producer rollbacks',
];
const EVENTS_WITH_SERVER = ['commits that lost a response', 'enqueues that lost a response'];

export function checkPromises(evidence: Evidence): Counts {
  const { history, hasServer } = evidence;
  const checks = [
    checkOutcomes,
    checkCounters,
    checkExclusion,
    checkCancels,
    checkOrder,
    checkDelays,
    checkSnoozes,
    checkCoalescing,
    checkDoubt,
    checkTakeovers,
    ...(hasServer ? [checkOpenTransactions] : []),
  ];
  const figures: Counts = Object.assign({}, ...checks.map((check) => check(evidence)));
  const events = [...EVENTS, ...(hasServer ? EVENTS_WITH_SERVER : [])];
  const counts = {
    ...figures,
    ...Object.fromEntries(events.map((event) => [event, history.counts[event] ?? 0])),
  };
  for (const [name, count] of Object.entries(counts)) assert(count > 0, `there were no ${name}`);
  return { ...counts, 'lost updates': countLostUpdates(evidence).lost };
}

/**
 * Checks that each committed job completed exactly once, unless it was cancelled or absorbed, and
 * that jobs whose transaction rolled back don't exist.
 */
function checkOutcomes(evidence: Evidence): Counts {
  const { history, reports } = evidence;
  let errors = 0;
  for (const job of history.jobs.values()) {
    const state = reports.get(job.id)?.state;
    const entries = findEntries(evidence, job);
    const expected = job.options.delay === LONG_DELAY_MS ? ['delayed'] : ['completed', 'skipped'];
    if (history.cancels.some((cancel) => mayCancel(cancel, job))) expected.push('cancelled');
    const isExpected = job.isCommitted ? expected.includes(state!) : !state && !entries.length;
    ensure(isExpected, `a job is ${state ?? 'missing'}`, job);
    const adds = entries.filter(({ kind }) => kind === 'add');
    ensure(
      adds.length === Number(state === 'completed'),
      `a ${state} job added wrongly`,
      job,
      adds,
    );
    if (job.payload.plan === 'throw' && entries[0]?.attempt === 1 && adds.length > 0) errors++;
  }
  for (const { id, hadFailed } of history.retries) {
    const job = history.jobs.get(id)!;
    ensure(!hadFailed || job.payload.plan === 'fail', 'a job failed unexpectedly', job);
  }
  return { jobs: reports.size, 'jobs that succeeded after an error': errors };
}

function checkCounters(evidence: Evidence): Counts {
  const { updates, lost } = countLostUpdates(evidence);
  assert.equal(lost, 0, `${lost} of ${updates} updates were lost`);
  return { 'counter updates': updates };
}

/**
 * Checks that a job only commits after the previous job on its key has completed, failed, or been
 * cancelled, and that a replaced attempt never commits again.
 */
function checkExclusion(evidence: Evidence): Counts {
  let commits = 0;
  for (const { entries } of evidence.resources.values()) {
    const attempts = new Map<string, number>();
    for (const [at, entry] of entries.entries()) {
      const previous = entries[at - 1];
      ensure(entry.sequence === at, 'two transactions of a key overlapped', previous, entry);
      ensure(entry.attempt >= (attempts.get(entry.id) ?? 0), 'a replaced attempt committed', entry);
      attempts.set(entry.id, entry.attempt);
      if (previous && previous.id !== entry.id)
        ensure(hasEnded(evidence, previous, entry), 'two jobs interleaved', previous, entry);
    }
    commits += entries.length;
  }
  return { 'commits that never interleaved': commits };
}

/** Whether the job that wrote `last` gave up its key before `next` was written. */
function hasEnded({ history }: Evidence, last: Entry, next: Entry): boolean {
  if (last.kind === 'add') return true;
  if (last.attempt === 1 && history.retries.some((one) => one.id === last.id && one.hadFailed))
    return true;
  return history.cancels.some(
    (cancel) =>
      mayCancel(cancel, history.jobs.get(last.id)!) &&
      cancel.returnedAtMs >= last.writtenAtMs &&
      cancel.calledAtMs <= next.startedAtMs,
  );
}

/**
 * Checks that once a cancel returns, the jobs it targeted commit nothing more until they're
 * retried.
 */
function checkCancels(evidence: Evidence): Counts {
  const { history } = evidence;
  for (const cancel of history.cancels)
    for (const job of history.jobs.values()) {
      const isTarget = cancel.id ? cancel.id === job.id : job.returnedAtMs < cancel.calledAtMs;
      if (!isTarget || job.resource !== cancel.resource || job.payload.plan === 'pay') continue;
      const late = findEntries(evidence, job).find((one) => one.writtenAtMs > cancel.returnedAtMs);
      if (!late) continue;
      const wasRetried = history.retries.some(
        ({ id, calledAtMs, returnedAtMs }) =>
          id === job.id && returnedAtMs >= cancel.calledAtMs && calledAtMs <= late.startedAtMs,
      );
      ensure(wasRetried, 'a cancelled job committed', cancel, late);
    }
  return { cancels: history.cancels.length };
}

/**
 * Checks that each key's jobs ran in order. If a job was coalesced into another, we use the time
 * that the other job ran.
 */
function checkOrder(evidence: Evidence): Counts {
  const { history, reports } = evidence;
  const runs = [...history.jobs.values()]
    .filter((job) => job.isCommitted)
    .map((job) => {
      const runner = history.jobs.get(reports.get(job.id)?.coalescedInto ?? job.id)!;
      return { job, runner, first: findEntries(evidence, runner)[0] };
    });
  const counts = { 'pairs in commit order': 0, 'pairs in list order': 0 };
  for (const later of runs)
    for (const earlier of runs) {
      const { first } = later;
      if (!first || !mustRunFirst(earlier.job, later.job)) continue;
      // A cancelled job loses its place in line, so it may be overtaken.
      const wasCancelled = (cancel: Cancel) =>
        cancel.calledAtMs <= first.startedAtMs && mayCancel(cancel, earlier.runner);
      const isInOrder = earlier.first !== undefined && earlier.first.sequence <= first.sequence;
      const isListed = later.job.listedAfter.includes(earlier.job.id);
      if (isInOrder) counts[isListed ? 'pairs in list order' : 'pairs in commit order']++;
      else ensure(history.cancels.some(wasCancelled), 'a job was overtaken', earlier, later);
    }
  return counts;
}

/**
 * Whether `earlier` is guaranteed to run before `later`. If `earlier` is delayed, that's only true
 * if it was due before `later` was enqueued.
 */
function mustRunFirst(earlier: Enqueued, later: Enqueued): boolean {
  if (earlier.resource !== later.resource) return false;
  const { delay, runAt } = earlier.options;
  if (!delay && !runAt && later.listedAfter.includes(earlier.id)) return true;
  return Math.max(earlier.returnedAtMs + (delay ?? 0), runAt ?? 0) < later.calledAtMs;
}

/**
 * Checks that no delayed job started early. Jobs that were coalesced never ran, so they're exempt.
 */
function checkDelays(evidence: Evidence): Counts {
  let count = 0;
  for (const job of evidence.history.jobs.values()) {
    const { delay, runAt } = job.options;
    const [first] = findEntries(evidence, job);
    if (!first || !(delay || runAt)) continue;
    const dueAtMs = runAt ?? job.calledAtMs + delay!;
    ensure(first.startedAtMs >= dueAtMs, 'a delayed job started early', job, first);
    count++;
  }
  return { 'delayed jobs that were not early': count };
}

/**
 * Checks that no snoozed job resumed early, unless the operator retried it, which ends the snooze.
 */
function checkSnoozes(evidence: Evidence): Counts {
  const { history } = evidence;
  let count = 0;
  for (const { id, attempts, dueAtMs } of history.snoozes.values()) {
    const next = findEntries(evidence, history.jobs.get(id)!).find((one) => one.attempt > attempts);
    if (!next || history.retries.some((retry) => retry.id === id)) continue;
    ensure(next.startedAtMs >= dueAtMs!, 'a snoozed job resumed early', { dueAtMs }, next);
    count++;
  }
  return { 'snoozed jobs that were not early': count };
}

/**
 * Checks that when one job absorbs another, its handler starts after the absorbed job was
 * committed, so it sees any data that changed in the same transaction.
 */
function checkCoalescing(evidence: Evidence): Counts {
  const { history, reports } = evidence;
  const counts = { 'absorbed jobs': 0, 'absorbed changes that a run saw': 0 };
  for (const { id, state, coalescedInto } of reports.values()) {
    if (state !== 'skipped') continue;
    const [job, absorber] = [history.jobs.get(id)!, history.jobs.get(coalescedInto!)];
    const isSame =
      absorber?.resource === job.resource && isDeepStrictEqual(absorber.payload, job.payload);
    ensure(isSame, 'a job was absorbed by a different one', job, absorber);
    counts['absorbed jobs']++;
    const [first] = findEntries(evidence, absorber!);
    if (!first && reports.get(absorber!.id)?.state === 'cancelled') continue;
    const { change } = job;
    const hasSeen =
      first !== undefined &&
      first.startedAtMs >= job.calledAtMs &&
      (!change || first.versions[change.producer]! >= change.version);
    ensure(hasSeen, 'no run started after an absorbed job', job, first);
    if (change) counts['absorbed changes that a run saw']++;
  }
  return counts;
}

function checkDoubt({ history, resources }: Evidence): Counts {
  const { ids, resolvedAtMs } = history.doubt!;
  const { entries } = resources.get(history.jobs.get(ids[0]!)!.resource)!;
  const adds = entries.filter(({ kind }) => kind === 'add').map(({ id }) => id);
  assert.deepEqual(adds, ids, 'the jobs behind the payment ran out of order');
  const early = entries.find(({ id, startedAtMs }) => id !== ids[0] && startedAtMs < resolvedAtMs);
  ensure(!early, 'a job overtook one that was in doubt', early);
  return { 'jobs that waited behind an in-doubt job': ids.length - 1 };
}

/**
 * Checks that each crash interrupted a job, and that the job's key had another commit within two
 * TTLs.
 */
function checkTakeovers({ history, reports, resources }: Evidence): Counts {
  const counts = { kills: 0, freezes: 0, 'slowest progress after a crash, ms': 0 };
  for (const { fault, atMs, jobs, blocksDatabase } of history.crashes) {
    ensure(jobs.length > 0, "a fault didn't hit a running job", fault);
    counts[fault.kind === 'SIGKILL' ? 'kills' : 'freezes']++;
    if (blocksDatabase) continue;
    // Ignore jobs that weren't taken over, because the victim may have sent their final commit just
    // before it stopped.
    const interrupted = jobs.filter(({ id, attempts }) => reports.get(id)!.attempts > attempts);
    ensure(interrupted.length > 0, 'no job was taken over', fault, jobs);
    for (const { id } of interrupted) {
      const { entries } = resources.get(history.jobs.get(id)!.resource)!;
      const next = entries.find(({ startedAtMs }) => startedAtMs > atMs);
      const tookMs = (next?.writtenAtMs ?? Infinity) - atMs;
      ensure(tookMs <= 2 * TTL_MS, `a key was stuck for ${Math.round(tookMs)} ms`, fault);
      const slowest = 'slowest progress after a crash, ms';
      counts[slowest] = Math.max(counts[slowest], Math.round(tookMs));
    }
  }
  return counts;
}

function checkOpenTransactions({ history }: Evidence): Counts {
  const { holds, cancels } = history;
  for (const hold of holds)
    ensure(hold.blocked.length === 0, 'an open transaction blocked a key', hold);
  const isDuringHold = ({ calledAtMs, returnedAtMs }: Cancel) =>
    holds.some((hold) => hold.calledAtMs < calledAtMs && returnedAtMs < hold.returnedAtMs);
  return {
    'long transactions that blocked no key': holds.length,
    'cancels by key during one': cancels.filter((one) => !one.id && isDuringHold(one)).length,
  };
}

/**
 * Whether a cancel could have affected a job. A cancel by key may also catch a job that's enqueued
 * during the call.
 */
function mayCancel(cancel: Cancel, job: Enqueued): boolean {
  if (cancel.id !== undefined) return cancel.id === job.id;
  return cancel.resource === job.resource && job.calledAtMs <= cancel.returnedAtMs;
}

function findEntries({ resources }: Evidence, { resource, id }: Enqueued): Entry[] {
  return resources.get(resource)!.entries.filter((entry) => entry.id === id);
}

function ensure(condition: boolean, violation: string, ...details: unknown[]): void {
  if (!condition) assert.fail(`${violation}: ${JSON.stringify(details)}`);
}
