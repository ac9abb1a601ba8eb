/**
 * Runs `onFailure`. The write that would fail a job sets `failure_handler` to `pending` and leaves the job waiting, so it keeps
 * its keys and can't be pruned. Any worker then takes it as usual, and calls `onFailure` in the fenced transaction that finally
 * marks the job as failed. That's the same mechanism as `job.complete`, so it commits exactly once for the same reasons.
 */
import type { JobAttempt } from '../../model/jobs.ts';
import type { Job } from '../calls.ts';
import type { Failure } from '../failure.ts';
import { listAttempts } from '../history.ts';
import { listPolledTypes, selectLiveWorkers } from '../job-rows.ts';
import { FOR_EVER } from '../limits.ts';
import { findOpenCalls } from '../ordering/doubts.ts';
import type { Tables } from '../store/tables.ts';
import type { Definition } from './definition.ts';

const ATTEMPTS_MAX = 10;
/**
 * The job keeps its ordering key and unique key until `onFailure` is done, so we limit both how
 * long that handler runs and how long it backs off.
 */
const TIMEOUT_MS = 60_000;
const BACKOFF_MS_MAX = 60_000;
const REASONS: Partial<Record<JobAttempt['outcome'], Failure['reason']>> = {
  error: 'error',
  timeout: 'timeout',
  crash: 'crash',
};

/** Returns the definition to run a job with once its failure handler is pending. `onLeave` is called if the job is left to another worker. */
export function toFailureDefinition(
  tables: Tables,
  definition: Definition,
  onLeave: () => void,
): Definition {
  const { name, onFailure } = definition;
  return {
    ...definition,
    retries: ATTEMPTS_MAX - 1,
    hasDefaultRetries: false,
    backoffMsMax: BACKOFF_MS_MAX,
    timeout: TIMEOUT_MS,
    atMostOnce: false,
    coalesce: false,
    async handler(payload, job) {
      if (!onFailure) {
        await ensureOtherWorkerHasHandler(tables, name, job.signal);
        onLeave();
        return job.snooze(0);
      }
      const failure = await readFailure(tables, name, job);
      await job.complete((tx) => onFailure(tx, { ...failure, payload }));
    },
  };
}

async function readFailure(
  tables: Tables,
  name: string,
  { id, signal }: Job<never, unknown>,
): Promise<Failure> {
  const limits = { ...FOR_EVER, signal };
  const row = await tables.read('jobs', tables.keyOfJob(name, id), limits);
  const calls = await findOpenCalls(tables, { name, id }, limits);
  // If the row is gone or has changed, the fence keeps `onFailure` from running.
  const outcome = row && listAttempts(row).at(-1)?.outcome;
  return {
    id,
    reason: (outcome && REASONS[outcome]) ?? 'interrupted',
    error: row?.error ?? '',
    errorDetail: row?.error_detail ?? undefined,
    effectsInDoubt: calls.map((call) => call.id),
    signal,
  };
}

/** During a deploy, only some workers have the handler. If none of them do, the job must not keep its keys forever. */
async function ensureOtherWorkerHasHandler(
  tables: Tables,
  name: string,
  signal: AbortSignal,
): Promise<void> {
  const [workers] = await tables.run([selectLiveWorkers(tables)], { ...FOR_EVER, signal });
  const types = workers.flatMap(listPolledTypes);
  if (!types.some((type) => type.name === name && type.hasFailureHandler))
    throw new Error(`No running worker defines onFailure for "${name}".`);
}
