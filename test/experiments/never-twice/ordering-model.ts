/**
 * Has Spin search every state of a model of ordering keys, with three jobs, two dispatchers, and
 * two workers. Jobs that share a key must run one at a time and in order, no job may be stranded,
 * and coalescing must never lose a change.
 *
 * The controls add one bug at a time to the model. For each bug, Spin must report the property that
 * we expect it to violate.
 */
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import {
  countStates,
  findViolation,
  isComplete,
  type Macros,
  readMemoryMiB,
  runSpin,
  toAssignments,
} from '../support/spin.ts';

type Property = 'exclusion' | 'order' | 'wakeUp' | 'lastChange';

interface Bug {
  /** The bug's macro in the model. */
  readonly name: string;
  /** The limits of the search. Smaller limits find the bug sooner. */
  readonly bounds: Macros;
  readonly violates: Property;
}

const MODEL = new URL('ordering-model/ordering.pml', import.meta.url);

/**
 * Delays, coalescing, and faults each multiply the number of states, so searches with more features
 * get fewer faults.
 */
const SEARCHES: readonly Macros[] = [
  { FAULTS: 2, DELAYS: 1 },
  { FAULTS: 2, COALESCING: 1 },
  { FAULTS: 1, DELAYS: 1, COALESCING: 1 },
];
const LONG_SEARCHES: readonly Macros[] = [...SEARCHES, { FAULTS: 4, DELAYS: 1 }];

const NO_FAULTS = { FAULTS: 0 };
const ONE_FAULT = { FAULTS: 1 };
const DELAYS = { FAULTS: 1, DELAYS: 1 };
const COALESCING = { FAULTS: 1, COALESCING: 1 };

const BUGS: readonly Bug[] = [
  // Two dispatchers can grant the key to different jobs.
  { name: 'NO_UNIQUE_INDEX', bounds: NO_FAULTS, violates: 'exclusion' },
  // A worker can commit after its job was taken over.
  { name: 'NO_FENCE', bounds: ONE_FAULT, violates: 'exclusion' },
  // A retried job goes straight to `waiting`, even if it doesn't hold the key.
  { name: 'RETRY_BYPASSES_QUEUE', bounds: ONE_FAULT, violates: 'exclusion' },
  // A job that's in doubt gives up its ordering key, and is queued again when it resumes.
  { name: 'DOUBT_RELEASES_KEY', bounds: ONE_FAULT, violates: 'exclusion' },
  // A snoozed job that holds the key goes back in the queue when it's due, like any other delayed
  // job.
  { name: 'SNOOZE_RELEASES_KEY', bounds: DELAYS, violates: 'exclusion' },
  // A dispatcher's late update wakes a delayed job, even though that job has since run and been
  // snoozed.
  { name: 'RELEASE_IGNORES_HAS_KEY', bounds: DELAYS, violates: 'exclusion' },
  // The key goes to the job that triggered the dispatcher, instead of to the first job in the
  // queue.
  { name: 'GRANT_CLAIMED_ROW', bounds: NO_FAULTS, violates: 'order' },
  // The key is granted even though an earlier delayed job is due.
  { name: 'IGNORE_DUE_DELAYS', bounds: DELAYS, violates: 'order' },
  // Queued and delayed jobs are read separately, so both reads miss a job that becomes queued in
  // between.
  { name: 'READ_TWO_SNAPSHOTS', bounds: DELAYS, violates: 'order' },
  // A slow dispatcher clears a flag that was set after it claimed the previous one.
  { name: 'CLEAR_WITHOUT_ID', bounds: ONE_FAULT, violates: 'wakeUp' },
  // Cancelling a job that doesn't hold the key doesn't flag its row, so no dispatcher wakes up.
  { name: 'ONLY_HOLDERS_FLAG', bounds: DELAYS, violates: 'wakeUp' },
  // A finished job's row is pruned while it's still flagged for a dispatcher.
  { name: 'SWEEP_FLAGGED_ROWS', bounds: NO_FAULTS, violates: 'wakeUp' },
  // A delayed job is queued when it's due, but isn't flagged for a dispatcher.
  { name: 'RELEASE_WITHOUT_FLAG', bounds: DELAYS, violates: 'wakeUp' },
  // Dispatchers drop every queued job but the newest, instead of letting the running job absorb
  // them.
  { name: 'REPLACE_BY_NEWER', bounds: NO_FAULTS, violates: 'lastChange' },
  // Every attempt absorbs queued jobs, even a retry that may resume from a checkpoint.
  { name: 'COALESCE_IN_EVERY_ATTEMPT', bounds: COALESCING, violates: 'lastChange' },
  // A worker absorbs jobs after its own job was taken over.
  { name: 'COALESCE_WITHOUT_CONFIRMING', bounds: COALESCING, violates: 'lastChange' },
  // A worker absorbs every queued job, including jobs that were committed after it read the queue.
  { name: 'COALESCE_BY_RANGE', bounds: COALESCING, violates: 'lastChange' },
];

/** The searches must reach each of these situations, or finding no violation wouldn't mean much. */
const SITUATIONS = [
  'the unique index rejects a grant',
  'a grant finds its job no longer queued',
  'a key is skipped for a due delayed job',
  'a snoozed holder is released',
  'a late release finds its job delayed again',
  'a job in doubt resumes ahead of a queued job',
  'a job is retried before it loses its key',
  'a replaced worker tries to commit',
  'a queued job is absorbed',
  'a delayed job is absorbed',
];

function search(context: Context, macros: Macros): Promise<string> {
  return runSpin(context, { model: MODEL, macros, timeoutMs: 900_000, isShort: 'BUG' in macros });
}

async function checkSoundModel(context: Context): Promise<Pick<Report, 'ok' | 'results'>> {
  const outputs: string[] = [];
  for (const bounds of context.long ? LONG_SEARCHES : SEARCHES) {
    const output = await search(context, bounds);
    context.log(`${toAssignments(bounds).join(', ')}: ${countStates(output)} states`);
    outputs.push(output);
  }
  const failures = outputs.filter((one) => !isComplete(one) || !one.includes('errors: 0'));
  for (const failure of failures) context.log(failure);
  const combined = outputs.join('\n');
  const missed = SITUATIONS.filter((name) => !combined.includes(`reached: ${name}`));
  return {
    ok: failures.length === 0 && missed.length === 0,
    results: {
      states: outputs.map(countStates).reduce((sum, count) => sum + count),
      'memory, MiB': Math.max(...outputs.map(readMemoryMiB)),
      'search complete': outputs.every(isComplete),
      violation: findViolation(combined),
      'situations not reached': missed.join(', ') || 'none',
    },
  };
}

async function run(context: Context): Promise<Report> {
  const { ok, results } = await checkSoundModel(context);
  const violations: Record<string, string> = {};
  for (const { name, bounds } of BUGS)
    violations[name] = findViolation(await search(context, { ...bounds, BUG: name }));
  const broke = BUGS.every(({ name, violates }) => violations[name] === violates);
  return { ok: ok && broke, results, control: { broke, ...violations } };
}

export const experiment: Experiment = {
  about: 'Spin finds no overlapping, reordered, stranded, or lost jobs in a model of ordering keys',
  needs: { spin: 'spin', gcc: 'gcc' },
  run,
};
