/** What needs attention. The console, `holdfast doctor` and the metrics all show these findings. Pure, also for browsers. */

import type { Queue } from '../../engine/contract.ts';
import type { Token } from '../../model/token.ts';
import { claimantName } from '../report/describe-queue.ts';
import type { RefusalRecord } from '../report/refusal-record.ts';
import { type StoredSchedule, statusOf } from '../schedule/records.ts';
import { LATE_MS_MAX } from '../schedule/rules.ts';
import { type CycleStep, findCycles, findStuck } from './deadlocks.ts';
import type { EffectRow, JobRow } from './work-rows.ts';

/** What to do about each kind, the most urgent first. */
export const ADVICE = {
  deadlock: 'Break one of the locks. Then take them in one order, or together with hf.locks().',
  'effect-in-doubt':
    'Ask the provider whether the call has happened. Then resolve the effect: give its answer, allow another call, or abandon it.',
  'late-answer':
    'The call may have happened twice, or after it was abandoned. Check that at the provider, and then abandon the late answer.',
  'unstored-answer':
    'The call has happened, but store has not committed. Look for its error in your logs, and call the effect again with this id.',
  'failed-job':
    'Remove the cause of its last error, and restart the job. It goes on from its checkpoint.',
  'stalled-job':
    'Check that a process calls this job, and that its holder does not hang. Cancel a job that is no longer needed.',
  'refused-write':
    'The data is safe. Look for long pauses of that process, and for a TTL that is too short.',
  'failing-schedule':
    'Remove the cause of its error. Its history shows the ticks that have failed.',
  'overdue-schedule':
    'Check that a process with this schedule runs and reaches the engine. A timeLimit ends a job that hangs.',
  'long-wait': 'Find out why the holder takes so long.',
  'hot-lock': 'Hold it for less time, or split it into a lock for each item.',
} as const;

export type FindingKind = keyof typeof ADVICE;

/** The states of jobs and effects that need attention. */
export const WORK_FINDINGS: { readonly [State in (JobRow | EffectRow)['state']]?: FindingKind } = {
  'in-doubt': 'effect-in-doubt',
  'late-answer': 'late-answer',
  unstored: 'unstored-answer',
  failed: 'failed-job',
  stalled: 'stalled-job',
};

export interface Finding {
  readonly kind: FindingKind;
  /** The lock with its namespace, the schedule, the resource, or the id of the job or effect. */
  readonly name: string;
  readonly text: string;
  readonly cycle?: readonly CycleStep[];
}

/** Of the grants that had to wait, in all clients. */
export interface Contention {
  readonly name: string;
  readonly grantsPerSecond: number;
  readonly meanWaitMs: number;
}

export interface Observations {
  readonly atMs: number;
  readonly queues: readonly Queue[];
  /** The most waiting first. */
  readonly contention: readonly Contention[];
  readonly schedules: readonly StoredSchedule[];
  /** The newest first. */
  readonly refusals: readonly (RefusalRecord & { readonly token: Token })[];
}

export interface Lasting {
  readonly name: string;
  readonly holder: string;
  readonly ms: number;
}

const LONG_WAIT_MS = 30_000;
const RECENT_REFUSAL_MS = 15 * 60_000;
const HOT = { grantsPerSecond: 2, meanWaiters: 2 };

export function listFindings(seen: Observations): Finding[] {
  const { atMs, queues, contention, schedules, refusals } = seen;
  const cycles = findCycles(findStuck(queues, atMs));
  const inCycles = new Set(cycles.flat().map(({ name }) => name));
  return [
    ...cycles.map(describeCycle),
    ...refusals.filter(({ lastMs }) => atMs - lastMs < RECENT_REFUSAL_MS).map(describeRefusal),
    ...schedules.flatMap(checkFailures),
    ...schedules.flatMap((one) => checkOverdue(one, atMs)),
    ...findLongWaits(seen).filter(({ name }) => !inCycles.has(name)),
    ...contention.flatMap(checkContention),
  ];
}

export function listWorkFindings(rows: readonly (JobRow | EffectRow)[]): Finding[] {
  return rows.flatMap((row) => {
    const { id, state, holder, lastError } = row;
    const kind = WORK_FINDINGS[state];
    if (!kind) return [];
    const what =
      'progress' in row
        ? `has ${state}, ${row.progress}`
        : state === 'in-doubt'
          ? 'may or may not have happened'
          : `has got ${state === 'unstored' ? 'an answer that is not stored' : 'a late answer'}`;
    const parts = [
      `"${id}" ${what}`,
      holder && `last held by ${holder}`,
      lastError && `last error: ${lastError}`,
    ];
    return { kind, name: id, text: parts.filter(Boolean).join('; ') };
  });
}

/** The oldest holder or waiter of each lock, the longest first. Elections and groups last by design, and are left out. */
export function listLongest(
  { queues, atMs }: Pick<Observations, 'queues' | 'atMs'>,
  side: 'holders' | 'waiters',
): Lasting[] {
  const oldest = queues.flatMap(({ name, [side]: [claim] }) => {
    const sinceMs = claim?.heldSinceMs ?? claim?.sinceMs;
    if (!claim || sinceMs === undefined || claim.value !== undefined) return [];
    return { name, holder: claimantName(claim), ms: Math.max(0, atMs - sinceMs) };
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

function describeRefusal({
  resource,
  holder,
  newerHolder,
  token,
  times,
}: Observations['refusals'][number]): Finding {
  const who = `${holder ?? 'an unnamed holder'} with token ${token}`;
  const after = newerHolder ? `, after ${newerHolder} had taken over` : '';
  return {
    kind: 'refused-write',
    name: resource,
    text: `"${resource}" refused ${who}${times > 1 ? ` ${times} times` : ''}${after}`,
  };
}

/** Callers that give up early never wait long, so a long hold with any waiter counts, too. */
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
          : `${holder} has held ${span}, and callers wait`,
      );
    }
  }
  return [...texts].map(([name, text]) => ({ kind: 'long-wait', name, text }));
}

function checkOverdue(schedule: StoredSchedule, atMs: number): Finding[] {
  const {
    name,
    state: { nextMs = atMs, delayMs = 0, paused },
  } = schedule;
  const { state } = statusOf(schedule, atMs);
  const isBlocked = state === 'running' && !paused && nextMs + delayMs < atMs - LATE_MS_MAX;
  if (state !== 'late' && !isBlocked) return [];
  const why = isBlocked ? 'its previous tick still runs' : 'no process has started it';
  return [{ kind: 'overdue-schedule', name, text: `"${name}" is due, and ${why}` }];
}

/** One success must not hide a job that fails every other time. */
function checkFailures({
  name,
  state: { recent = '', lastError, paused },
}: StoredSchedule): Finding[] {
  const failures = recent.replaceAll('+', '').length;
  if (paused || (failures < 2 && !recent.endsWith('-'))) return [];
  return [
    {
      kind: 'failing-schedule',
      name,
      text: `"${name}" failed in ${failures} of its last ${recent.length} attempts${lastError ? `; last error: ${lastError}` : ''}`,
    },
  ];
}

function checkContention({ name, grantsPerSecond, meanWaitMs }: Contention): Finding[] {
  // Little's law.
  const meanWaiters = (grantsPerSecond * meanWaitMs) / 1_000;
  if (grantsPerSecond < HOT.grantsPerSecond || meanWaiters < HOT.meanWaiters) return [];
  const text = `"${name}" changes hands ${Math.round(grantsPerSecond)} times a second, and callers wait ${Math.round(meanWaitMs)} ms on average`;
  return [{ kind: 'hot-lock', name, text }];
}
