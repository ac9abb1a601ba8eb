/**
 * The problems that the console, `holdfast doctor`, and the metrics report. This module is pure, so
 * it also runs in browsers.
 */

import type { Queue } from '../../backend/contract.ts';
import { requesterName } from '../../client/report/describe-queue.ts';
import type { FailingLeaderRecord } from '../../client/report/failing-leader-record.ts';
import type { RejectionRecord } from '../../client/report/rejection-record.ts';
import { LATE_MS_MAX } from '../../client/schedule/expression.ts';
import type { JobState } from '../../model/jobs.ts';
import type { Token } from '../../model/token.ts';
import type { LockSchedule } from '../lock-schedules.ts';
import { type CycleStep, findCycles, findStuck } from './deadlocks.ts';

/** What to do about each kind of finding, most urgent first. */
export const ADVICE = {
  deadlock:
    'Break one of the locks. To keep this from happening again, always acquire them in the same order, or pass all the names to one withLock call.',
  'effect-in-doubt':
    'To resolve an effect, ask the provider whether the call went through, and record what you find. Its job then resumes automatically.',
  'blocked-key':
    "A job that's in doubt keeps its ordering key, so that later jobs can't overtake it. Resolve its effect to unblock the key. Canceling the job also frees the key, but later jobs then run while the effect is still in doubt.",
  'late-response':
    'The call may have happened twice, or after it was abandoned. Check with the provider, then acknowledge the response. If the effect was abandoned, you can reopen it to store the response.',
  'unfinished-effect':
    'This effect has a response to store or is allowed to be called again, but nothing is calling it. Retry its job, or resend the request that started it. If neither is possible, finish the task manually and abandon the effect.',
  'failed-job':
    "Fix the cause of the error, then retry. A job resumes from its checkpoint and doesn't repeat completed effects. If you no longer need a job, cancel it.",
  'in-doubt-job':
    "The effect that stopped this job doesn't need a decision anymore. Check that a worker is running, then retry the job.",
  'stalled-job':
    "If the job keeps failing, fix its error. If it keeps snoozing, check what it's waiting for. If it hangs, restart it, and it resumes from its checkpoint.",
  'no-worker':
    'Start a process that defines this job type in this namespace. The jobs will wait until then. If the name is a typo, cancel them.',
  'rejected-write':
    'Your data is safe. Check whether that process froze for a long time, or whether the TTL is too short.',
  'failing-leader':
    'Fix the cause of the error. The candidates keep retrying, and this warning clears about a minute after the last failure.',
  'failing-schedule':
    "Fix the cause of the error. A failed run isn't retried, but the next one starts as scheduled.",
  'overdue-schedule':
    'Check that a process with this schedule is running and can reach its store. If a run hangs, give the schedule a timeout. If no program defines the schedule anymore, remove it with holdfast cron rm.',
  'long-wait': 'Find out why the holder is taking so long.',
  'hot-lock': 'Hold the lock for less time, or split it into one lock per item.',
} as const;

export type FindingKind = keyof typeof ADVICE;

/** These kinds may clear up on their own. All others need manual intervention. */
export const PASSING_KINDS: readonly FindingKind[] = [
  'deadlock',
  'rejected-write',
  'failing-leader',
  'failing-schedule',
  'long-wait',
  'hot-lock',
];

/**
 * A next step that's always safe. The console shows it as a link or a button, and the CLI as a
 * shell command. `retry-failed` skips the jobs that could run out of order, and then offers to
 * include them.
 */
export type Remedy =
  | { readonly action: 'list-jobs'; readonly name: string; readonly state: JobState }
  | { readonly action: 'list-key'; readonly name: string; readonly orderingKey: string }
  | { readonly action: 'retry-failed'; readonly name: string }
  | { readonly action: 'restart-job'; readonly name: string; readonly id: string }
  | { readonly action: 'list-effects' }
  | { readonly action: 'show-effect'; readonly id: string };

export interface Finding {
  readonly kind: FindingKind;
  /**
   * What the finding is about: a lock or an election (including its namespace), a schedule, a resource, a job
   * type, or the ID of an effect that has no job.
   */
  readonly name: string;
  readonly text: string;
  /** A short form of the error from the job or effect that `text` mentions. */
  readonly error?: string | undefined;
  /** What to know about this particular finding, in addition to the `ADVICE` for its kind. */
  readonly note?: string | undefined;
  readonly remedies?: readonly Remedy[];
  readonly cycle?: readonly CycleStep[];
}

/** Statistics for lock requests that had to wait, across all clients. */
export interface Contention {
  readonly name: string;
  readonly grantsPerSecond: number;
  readonly meanWaitMs: number;
}

export interface Observations {
  readonly atMs: number;
  readonly queues: readonly Queue[];
  /** Most contended first. */
  readonly contention: readonly Contention[];
  readonly schedules: readonly LockSchedule[];
  /** Newest first. */
  readonly rejections: readonly (RejectionRecord & { readonly token: Token })[];
  readonly failingLeaders: readonly FailingLeaderRecord[];
}

export interface Lasting {
  readonly name: string;
  readonly holder: string;
  readonly ms: number;
}

const LONG_WAIT_MS = 30_000;
const RECENT_REJECTION_MS = 15 * 60_000;
const HOT = { grantsPerSecond: 2, meanWaiters: 2 };

export function listFindings(seen: Observations): Finding[] {
  const { atMs, queues, contention, schedules, rejections } = seen;
  const cycles = findCycles(findStuck(queues, atMs));
  const inCycles = new Set(cycles.flat().map(({ name }) => name));
  return [
    ...cycles.map(describeCycle),
    ...rejections
      .filter(({ lastMs }) => atMs - lastMs < RECENT_REJECTION_MS)
      .map(describeRejection),
    ...seen.failingLeaders.map(describeFailingLeader),
    ...schedules.flatMap(checkFailure),
    ...schedules.flatMap((one) => checkOverdue(one, atMs)),
    ...findLongWaits(seen).filter(({ name }) => !inCycles.has(name)),
    ...contention.flatMap(checkContention),
  ];
}

/**
 * Returns each lock's oldest holder or waiter, longest first. Elections and groups are left out
 * because they're meant to be long-lived.
 */
export function listLongest(
  { queues, atMs }: Pick<Observations, 'queues' | 'atMs'>,
  side: 'holders' | 'waiters',
): Lasting[] {
  const oldest = queues.flatMap(({ name, [side]: [lockRequest] }) => {
    const sinceMs = lockRequest?.heldSinceMs ?? lockRequest?.sinceMs;
    if (!lockRequest || sinceMs === undefined || lockRequest.value !== undefined) return [];
    return { name, holder: requesterName(lockRequest), ms: Math.max(0, atMs - sinceMs) };
  });
  return oldest.sort((a, b) => b.ms - a.ms);
}

function describeCycle(cycle: readonly CycleStep[]): Finding {
  const steps = cycle.map(
    ({ name, holder }, at) =>
      `${holder} holds "${name}" and waits for "${cycle[(at + 1) % cycle.length]!.name}"`,
  );
  return {
    kind: 'deadlock',
    name: cycle[0]!.name,
    text: `possible deadlock: ${steps.join('; ')}`,
    cycle,
  };
}

function describeRejection({
  resource,
  holder,
  newerHolder,
  token,
  times,
}: Observations['rejections'][number]): Finding {
  const why = token === 0 ? 'because its transaction timed out' : `with token ${token}`;
  const who = `${holder ?? 'an unnamed holder'} ${why}`;
  const after = newerHolder ? `, after ${newerHolder} had taken over` : '';
  return {
    kind: 'rejected-write',
    name: resource,
    text: `"${resource}" rejected ${who}${times > 1 ? ` ${times} times` : ''}${after}`,
  };
}

function describeFailingLeader({ name, holder, failures, error }: FailingLeaderRecord): Finding {
  const text = `${holder} has failed ${failures} times in a row as the leader of "${name}": ${error}`;
  return { kind: 'failing-leader', name, text };
}

/**
 * Callers with short timeouts never wait long, so we also report a long-held lock that has any
 * waiters.
 */
function findLongWaits({ queues, atMs }: Observations): Finding[] {
  const awaited = { queues: queues.filter(({ waiters }) => waiters.length > 0), atMs };
  const texts = new Map<string, string>();
  for (const side of ['waiters', 'holders'] as const) {
    for (const { name, holder, ms } of listLongest(awaited, side)) {
      if (ms < LONG_WAIT_MS || texts.has(name)) continue;
      const span = `"${name}" for ${Math.round(ms / 1_000)} s`;
      texts.set(
        name,
        side === 'waiters'
          ? `${holder} has waited for ${span}`
          : `${holder} has held ${span}, and others are waiting`,
      );
    }
  }
  return [...texts].map(([name, text]) => ({ kind: 'long-wait', name, text }));
}

function checkOverdue({ name, state, nextMs = Infinity }: LockSchedule, atMs: number): Finding[] {
  const isBlocked = state === 'running' && nextMs < atMs - LATE_MS_MAX;
  if (state !== 'late' && !isBlocked) return [];
  const why = isBlocked ? 'its previous run is still in progress' : 'no process has started it';
  return [{ kind: 'overdue-schedule', name, text: `"${name}" is due, and ${why}` }];
}

function checkFailure({ name, lastRun }: LockSchedule): Finding[] {
  if (lastRun?.state !== 'failed') return [];
  const text = `the last run of "${name}" failed: ${lastRun.error}`;
  return [{ kind: 'failing-schedule', name, text }];
}

function checkContention({ name, grantsPerSecond, meanWaitMs }: Contention): Finding[] {
  // By Little's law, the mean queue length is the grant rate times the mean wait.
  const meanWaiters = (grantsPerSecond * meanWaitMs) / 1_000;
  if (grantsPerSecond < HOT.grantsPerSecond || meanWaiters < HOT.meanWaiters) return [];
  const text = `"${name}" changes hands ${Math.round(grantsPerSecond)} times a second, and callers wait ${Math.round(meanWaitMs)} ms on average`;
  return [{ kind: 'hot-lock', name, text }];
}
