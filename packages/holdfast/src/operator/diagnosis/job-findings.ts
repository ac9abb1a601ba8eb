/**
 * Pure functions that derive findings from a database's jobs. Each cause is reported once, no
 * matter how many jobs, effects, and runs it affects.
 */
import type {
  DatabaseScheduleReport,
  EffectReport,
  JobDetails,
  JobReport,
  JobState,
  JobSummary,
  JobsOverview,
} from '../../model/jobs.ts';
import {
  countNoun,
  describeHandler,
  describeWaiting,
  describeWindow,
  findEffectKind,
  warnAboutHandler,
} from '../advice.ts';
import type { Finding, Remedy } from './findings.ts';

export type Blocker = Pick<JobDetails, 'name' | 'id' | 'effect' | 'orderingKey' | 'waitingForKey'>;

export interface JobsDiagnosis extends JobsOverview {
  readonly schedules: readonly DatabaseScheduleReport[];
  /** The effects that need manual intervention. */
  readonly effects: readonly EffectReport[];
  /** The effects that an active job is retrying while their `idempotentFor` window is open. */
  readonly retriedEffects: readonly EffectReport[];
  /**
   * For each job type, up to one failed, one in-doubt, and one stalled job whose problem isn't
   * explained by an effect.
   */
  readonly examples: readonly JobReport[];
  /** For each job type, up to one in-doubt job that holds an ordering key. */
  readonly blockers: readonly Blocker[];
}

const EFFECT_TEXTS = {
  'effect-in-doubt': 'may or may not have happened',
  'late-response': 'got a late response',
  'unfinished-effect': "won't finish without another call",
};

export function listJobFindings(jobs: JobsDiagnosis): Finding[] {
  const late = jobs.schedules.filter(({ isLate }) => isLate).map(({ name }) => name);
  return [
    ...groupEffects(jobs.effects).map(describeEffects),
    ...jobs.blockers.map((job) => describeBlockedKeys(job, jobs)),
    ...jobs.examples.flatMap((job) => describeJobs(job, jobs)),
    ...jobs.names
      .filter(({ name, lacksWorker }) => lacksWorker && !late.includes(name))
      .map(describeOrphans),
    ...late.map(
      (name): Finding => ({
        kind: 'overdue-schedule',
        name,
        text: `"${name}" is due, and no process has started it`,
      }),
    ),
  ];
}

/** Returns the IDs of jobs with this type and state that have an effect in doubt. */
export function listDoubtedJobs(
  effects: readonly EffectReport[],
  name: string,
  state: JobState,
): Set<string> {
  const jobs = effects.flatMap((effect) => (effect.state === 'in-doubt' && effect.job) || []);
  return new Set(
    jobs.filter((job) => job.name === name && job.state === state).map(({ id }) => id),
  );
}

/** Groups effects by kind of finding and job type. */
function groupEffects(effects: readonly EffectReport[]): EffectReport[][] {
  const groups = new Map<string, EffectReport[]>();
  for (const effect of effects) {
    const kind = findEffectKind(effect);
    // Report the failed job instead of its effect, because retrying the job finishes the effect.
    if (kind === 'unfinished-effect' && effect.job?.state === 'failed') continue;
    const key = `${kind} ${effect.job?.name ?? ''}`;
    if (!groups.get(key)?.push(effect)) groups.set(key, [effect]);
  }
  return [...groups.values()];
}

function describeEffects(group: readonly EffectReport[]): Finding {
  const { id, job, error } = group[0]!;
  const kind = findEffectKind(group[0]!);
  const isDoubt = kind === 'effect-in-doubt';
  const subject = group.length > 1 ? `${group.length} effects` : `the effect "${id}"`;
  const example = group.length > 1 ? `, such as "${id}"` : '';
  const remedies: Remedy[] = [
    group.length > 1 ? { action: 'list-effects' } : { action: 'show-effect', id },
  ];
  // After a provider outage, a bulk retry lets `idempotentFor` or `recover` resolve all these
  // effects at once.
  if (isDoubt && group.some((one) => one.job?.state === 'in-doubt'))
    remedies.push({ action: 'retry-failed', name: job!.name });
  return {
    kind,
    name: job?.name ?? id,
    text: `${subject}${job ? ` of "${job.name}"` : ''} ${EFFECT_TEXTS[kind]}${example}`,
    error: isDoubt ? error : undefined,
    note: isDoubt ? describeRetrying(group) : undefined,
    remedies,
  };
}

/** Says whether a retry would resolve these in-doubt effects. An effect doesn't record whether it uses `recover`. */
function describeRetrying(effects: readonly EffectReport[]): string {
  const windows = effects.flatMap(({ retryableUntilMs }) => retryableUntilMs ?? []);
  if (windows.length === 0)
    return 'No idempotentFor window is open, so retrying is safe but only helps if the effect uses recover.';
  const untilMs = Math.min(...windows);
  if (windows.length < effects.length)
    return `${describeWindow(untilMs, `${windows.length} of these calls`)}, so retry first, and then resolve the effects that are left.`;
  const calls = effects.length > 1 ? 'these calls' : 'this call';
  return `${describeWindow(untilMs, calls)}, so you can simply retry instead of asking the provider.`;
}

function describeBlockedKeys(job: Blocker, jobs: JobsDiagnosis): Finding {
  const { name, id, effect, orderingKey, waitingForKey } = job;
  const { blockedKeys } = jobs.names.find((one) => one.name === name)!;
  const others = blockedKeys > 1 ? ` (one of ${blockedKeys} blocked keys)` : '';
  return {
    kind: 'blocked-key',
    name,
    text: `the ordering key "${orderingKey}" of "${name}" is blocked by the in-doubt job "${id}", with ${describeWaiting(waitingForKey!)} waiting${others}`,
    remedies: [
      { action: 'list-key', name, orderingKey: orderingKey! },
      { action: 'show-effect', id: effect! },
    ],
  };
}

function describeJobs(example: JobReport, jobs: JobsDiagnosis): Finding[] {
  const { name, id, state, parent, error } = example;
  const { counts, stalled, lacksWorker } = jobs.names.find((one) => one.name === name)!;
  const schedule = jobs.schedules.find((one) => one.name === name);
  const noun = schedule ? 'run' : 'job';
  // Only an operator can judge whether it's safe to retry an old run after a newer one has
  // completed.
  const isOvertaken = state === 'failed' && (schedule?.lastCompletedMs ?? 0) > example.updatedAtMs;
  const describe = (count: number, what: string): string =>
    (count > 1
      ? `${count} "${name}" ${noun}s have ${what}, such as "${id}"`
      : `the "${name}" ${noun} "${id}" has ${what}`) +
    (parent ? `, enqueued by "${parent.name}" (${parent.id})` : '');
  const canRepair = !example.isAtMostOnce && !isOvertaken && example.failureHandler !== 'pending';
  const remediesWith = (repair: Remedy): Remedy[] => [
    { action: 'list-jobs', name, state },
    ...(canRepair ? [repair] : []),
  ];
  if (example.isStalled) {
    if (lacksWorker) return [];
    const text = `${describe(stalled, 'stalled')}, ${describeStall(example)}`;
    const remedies = remediesWith({ action: 'restart-job', name, id });
    return [{ kind: 'stalled-job', name, text, ...explainStall(example, jobs), remedies }];
  }
  const count = counts[state]! - listDoubtedJobs(jobs.effects, name, state).size;
  const remedies = remediesWith({ action: 'retry-failed', name });
  if (state !== 'failed')
    return [{ kind: 'in-doubt-job', name, text: describe(count, 'been in doubt'), remedies }];
  const note = warnAboutHandler(example);
  const text = describe(count, 'failed') + (note ? ', and so has its onFailure handler' : '');
  return [{ kind: 'failed-job', name, text, error, note, remedies }];
}

function describeStall({ state, holder, failureHandler }: JobReport): string {
  if (failureHandler === 'pending') return 'waiting for its onFailure handler after giving up';
  if (state === 'running') return `on ${holder}`;
  return state === 'delayed' ? 'snoozing' : 'waiting for a retry';
}

function explainStall(job: JobReport, jobs: JobsDiagnosis): Pick<Finding, 'error' | 'note'> {
  if (job.failureHandler === 'pending') return { error: describeHandler(job) };
  const effect = jobs.retriedEffects.find(
    (one) => one.job?.name === job.name && one.job.id === job.id,
  );
  if (!effect) return { error: job.error };
  return {
    note: `The effect "${effect.id}" still has no response after ${countNoun(effect.calls, 'call')}, so check whether its provider is down. ${describeWindow(effect.retryableUntilMs!)}, so the job can safely keep retrying.`,
  };
}

function describeOrphans({ name, counts: { waiting = 0, running = 0 } }: JobSummary): Finding {
  // Only a worker releases delayed jobs, so without one they stay `delayed` past their due time.
  if (waiting + running === 0)
    return {
      kind: 'no-worker',
      name,
      text: `no worker defines "${name}", and at least one of its delayed jobs is overdue`,
      remedies: [{ action: 'list-jobs', name, state: 'delayed' }],
    };
  return {
    kind: 'no-worker',
    name,
    text: `no worker defines "${name}", which has ${countNoun(waiting + running, 'job')} to do`,
    remedies: [{ action: 'list-jobs', name, state: waiting > 0 ? 'waiting' : 'running' }],
  };
}
