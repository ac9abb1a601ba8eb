/**
 * The controls: bugs that the model has to find, as patches to Holdfast's source code. The first
 * four are bugs that Holdfast once had.
 */
import { readFileSync } from 'node:fs';
import type { DatabaseName } from '../../../suites/job-model/databases.ts';

interface Bug {
  readonly database: DatabaseName;
  /** The model has to report one of these promises as broken. */
  readonly breaks: readonly string[];
  /** Each patch replaces one piece of text in a file under `src/jobs/`. */
  readonly patches: readonly (readonly [file: string, before: string, after: string])[];
}

export const BUGS = {
  'bulk retry guesses whether a job was overtaken': {
    database: 'sqlite',
    breaks: [
      'an older job never runs after a newer one, unless an operator asks for that',
      'jobs with the same ordering key run one at a time',
      "a replaced or cancelled attempt can't commit",
    ],
    patches: [
      [
        'operator/jobs.ts',
        'options.includeOrdered ? await requeueInOrder(tables, ordered, limits) : 0',
        'await requeueInOrder(tables, ordered, limits, !options.includeOrdered)',
      ],
      [
        'operator/ordering-keys.ts',
        'limits: Limits,\n): Promise<number> {',
        'limits: Limits, guesses: boolean): Promise<number> {',
      ],
      [
        'operator/ordering-keys.ts',
        'for (const round of splitIntoRounds(jobs))',
        `const parts = jobs.flatMap(({ ordering_hash: hash }) => [
          { where: { ...whereHolder(hash), check_at: null, attempts: { atLeast: 1 } } },
          { ...firstInLine(hash, 'completed', 1), isDescending: true },
        ]);
        const [latest] = guesses && jobs[0] ? await tables.run([union('jobs', columns, parts)], limits) : [[]];
        const isOvertaken = (job) =>
          latest.some((one) => one.ordering_hash === job.ordering_hash && comparePlaces(one, job) > 0);
        for (const round of splitIntoRounds(jobs.filter((job) => !isOvertaken(job))))`,
      ],
    ],
  },
  'a waiter enqueues its job again if the row is missing': {
    database: 'sqlite',
    breaks: ['a job completes at most once for each accepted enqueue'],
    patches: [
      [
        'worker/enqueue-and-wait.ts',
        'job = await abortable(enqueue(), signal);',
        `do job = await abortable(enqueue(), signal);
        while (!(await awaitOutcome(worker, job, { waitMs: limits.waitMs, signal })));`,
      ],
    ],
  },
  "bulk retry requeues all of a key's jobs in one statement": {
    database: 'mongodb',
    breaks: ['jobs that are retried together keep their order'],
    patches: [['operator/ordering-keys.ts', 'counts.get(ordering_hash) ?? 0', '0']],
  },
  'any change of checkpoint resets the retries': {
    database: 'sqlite',
    // The model may report either promise. If an operator's process crashes while retrying a job,
    // that retry could land at any time, so the model stops counting the job's errors. It can then
    // only notice that the job never settles.
    breaks: [
      'a failing job eventually fails',
      'once the faults stop, every job settles and every call returns',
    ],
    patches: [
      [
        'worker/progress.ts',
        'if (checkpoint === row.checkpoint) return {};',
        'return checkpoint === row.checkpoint ? {} : { checkpoint, ...PROGRESS };',
      ],
    ],
  },
  'onFailure commits before the job is marked as failed': {
    database: 'sqlite',
    // The model may report either promise, because with this bug, a job can also appear to be
    // waiting for an `onFailure` that has already committed.
    breaks: [
      'onFailure commits at most once for each failure',
      'onFailure commits before anything else happens to the job or its ordering key',
    ],
    patches: [
      [
        'worker/failure-handler.ts',
        'await job.complete(',
        'await job.saveCheckpoint(job.checkpoint, ',
      ],
      // The model's schedule has no initial checkpoint, so `saveCheckpoint` would just throw there.
      [
        'worker/failure-handler.ts',
        'coalesce: false,',
        "coalesce: false, initialCheckpoint: definition.initialCheckpoint ?? 'null',",
      ],
    ],
  },
  "a retried job doesn't take its unique key back": {
    database: 'sqlite',
    breaks: ['at most one unfinished job has a unique key'],
    patches: [['operator/unique-keys.ts', '{ ...change, unique_hash }', 'change']],
  },
} satisfies Record<string, Bug>;

export type BugName = keyof typeof BUGS;

const JOBS = new URL('../../../../packages/holdfast/src/jobs/', import.meta.url);

/** Returns the patched source code by file URL. Throws if a patch no longer applies. */
export function patchSources(name: BugName): Map<string, string> {
  const sources = new Map<string, string>();
  for (const [file, before, after] of (BUGS[name] as Bug).patches) {
    const url = new URL(file, JOBS);
    const parts = (sources.get(url.href) ?? readFileSync(url, 'utf8')).split(before);
    if (parts.length !== 2)
      throw new Error(
        `The control "${name}" needs an update, because ${file} should contain this exactly once: ${before}`,
      );
    sources.set(url.href, parts.join(after));
  }
  return sources;
}
