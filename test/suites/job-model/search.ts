/**
 * Runs random sequences until enough actions have taken effect, and shrinks the first one that
 * breaks a promise.
 */
import * as fc from 'fast-check';
import { ACTIONS } from './actions.ts';
import type { Database } from './databases.ts';
import { type Outcome, runSequence, type Sequence, sequences } from './sequence.ts';

const RUNS_TO_END = 'the sequence runs to its end';
const SHRINKS_MAX = 400;
/** If a job never settles, every run takes many seconds, so shrinking also has a time limit. */
const SHRINKING_MS_MAX = 300_000;

export interface SearchOptions {
  /** The seed of the first sequence. Each later sequence adds one to it. */
  readonly seed: number;
  readonly actions: number;
}

export interface Findings {
  sequences: number;
  /** The actions that took effect. */
  actions: number;
  readonly generated: Record<string, number>;
  /** Counts the actions that took effect, and what the handlers and the provider did. */
  readonly counts: Record<string, number>;
  failure?: { readonly promise: string; readonly steps: number; readonly text: string };
}

/** `onStart` is called with the seed of each sequence. */
export async function search(
  database: Database,
  options: SearchOptions,
  onStart?: (seed: number) => void,
): Promise<Findings> {
  const findings: Findings = { sequences: 0, actions: 0, generated: {}, counts: {} };
  while (findings.actions < options.actions && !findings.failure) {
    const seed = options.seed + findings.sequences++;
    onStart?.(seed);
    const { first, smallest } = await check(database, seed);
    for (const { action } of first.sequence.steps)
      findings.generated[action] = (findings.generated[action] ?? 0) + 1;
    for (const [kind, count] of Object.entries(first.counts)) {
      findings.counts[kind] = (findings.counts[kind] ?? 0) + count;
      if (kind in ACTIONS) findings.actions += count;
    }
    if (smallest) findings.failure = describeFailure(smallest, seed);
  }
  return findings;
}

type Run = Outcome & { readonly sequence: Sequence };

/**
 * Runs one sequence, and shrinks it if it fails. A shorter sequence only counts if it breaks the
 * same promise.
 */
async function check(
  database: Database,
  seed: number,
): Promise<{ first: Run; smallest: Run | undefined }> {
  let first: Run | undefined;
  let smallest: Run | undefined;
  let runs = 0;
  const deadlineMs = performance.now() + SHRINKING_MS_MAX;
  const property = fc.property(sequences, async (sequence) => {
    if (runs++ > SHRINKS_MAX || performance.now() > deadlineMs) return true;
    // Don't shrink a sequence that crashed or hung, because each run could take minutes.
    if (first?.violation?.promise === RUNS_TO_END) return true;
    const run = { ...(await runSequence(database, sequence).catch(toOutcome)), sequence };
    first ??= run;
    if (!run.violation || run.violation.promise !== first.violation?.promise) return true;
    smallest = run;
    return false;
  });
  await fc.assert(property, { seed, numRuns: 1, plugins: [fc.unbiased()] }).catch((error) => {
    // Ignore the error if it's about a broken promise, because the caller reports those.
    if (!smallest) throw error;
  });
  return { first: first!, smallest };
}

function toOutcome(error: Error): Outcome {
  const violation = { promise: RUNS_TO_END, detail: error.stack! };
  return { violation, lines: [], counts: {} };
}

function describeFailure(
  { violation, sequence, lines }: Run,
  seed: number,
): NonNullable<Findings['failure']> {
  const { promise, detail } = violation!;
  const steps = sequence.steps.map(({ action, on }) => `${action} (${on})`);
  const text = [
    `Broken promise: ${promise}. Here, ${detail}.`,
    `Seed: ${seed}`,
    `Settings: ${JSON.stringify(sequence.settings)}`,
    `Actions: ${steps.join(', ')}`,
    ...lines,
  ].join('\n');
  return { promise, steps: steps.length, text };
}
