/** Validates the arguments to `holdfast.defineJob`. */
import { type Duration, parseDurationStrict } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import type { Job, JobOptions } from '../calls.ts';
import type { JobChange } from '../job-rows.ts';
import { encodeValue } from '../values.ts';

export interface Definition {
  readonly name: string;
  readonly handler: (payload: never, job: Job<never, unknown>) => unknown;
  /** The `initialCheckpoint` option as JSON, or null if the job doesn't use checkpoints. */
  readonly initialCheckpoint: string | null;
  readonly concurrency: number;
  readonly retries: number;
  /** False if the application set `retries` or `atMostOnce`, which an `idempotentFor` window must not override. */
  readonly hasDefaultRetries: boolean;
  readonly backoffMs: number;
  readonly backoffMsMax: number;
  readonly timeout: Duration | undefined;
  readonly stalledMs: number;
  readonly atMostOnce: boolean;
  readonly coalesce: boolean;
  readonly isWorker: boolean;
  readonly keepPayload: boolean;
  readonly onFailure: JobOptions['onFailure'];
  /** A schedule only takes its scheduled runs, and any other job type never takes them. */
  readonly isSchedule?: boolean;
}

const OPTIONS: OptionNames<JobOptions> = {
  initialCheckpoint: true,
  concurrency: 'number',
  retries: 'number',
  backoff: true,
  timeout: true,
  stalledAfter: true,
  atMostOnce: 'boolean',
  coalesce: 'boolean',
  worker: 'boolean',
  keepPayload: 'boolean',
  onFailure: 'function',
};
const BACKOFF_MS_MAX = 3_600_000;

/** Returns the options that go in a job's row, because processes that don't have the definition act on them too. */
export function toStoredOptions({
  keepPayload,
  onFailure,
}: Pick<JobOptions, 'keepPayload' | 'onFailure'>): JobChange {
  return {
    erases_payload: keepPayload === false || null,
    has_failure_handler: onFailure !== undefined || null,
  };
}

/** Throws `invalid-argument` if the handler or an option is invalid. */
export function parseDefinition(
  name: string,
  handler: Definition['handler'],
  options: JobOptions,
): Definition {
  checkOptions(options, OPTIONS);
  const { concurrency = 5, atMostOnce = false, retries = atMostOnce ? 0 : 3, timeout } = options;
  if (!Number.isInteger(concurrency) || concurrency < 1)
    throw invalidArgument('concurrency: expected a whole number of at least 1.');
  if (!Number.isInteger(retries) && retries !== Infinity)
    throw invalidArgument('retries: expected a whole number.');
  if (atMostOnce && retries > 0)
    throw invalidArgument(
      'retries: a job with atMostOnce is never retried. Remove one of the two options.',
    );
  if (timeout !== undefined && parseDurationStrict(timeout, 'timeout') === 0)
    throw invalidArgument('timeout: expected a duration greater than 0.');
  const backoffMs = parseDurationStrict(options.backoff ?? '1s', 'backoff');
  return {
    name,
    handler,
    initialCheckpoint: encodeValue(options.initialCheckpoint, 'initialCheckpoint'),
    concurrency,
    retries,
    timeout,
    atMostOnce,
    hasDefaultRetries: options.retries === undefined && !atMostOnce,
    backoffMs,
    backoffMsMax: Math.max(backoffMs, BACKOFF_MS_MAX),
    stalledMs: Math.ceil(parseDurationStrict(options.stalledAfter ?? '15m', 'stalledAfter')),
    coalesce: options.coalesce ?? false,
    isWorker: options.worker ?? true,
    keepPayload: options.keepPayload ?? true,
    onFailure: options.onFailure,
  };
}
