/** The checked arguments of `db.job`. */
import { type Duration, parseDurationStrict } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import type { Job, JobOptions } from '../calls.ts';

export interface Definition {
  readonly name: string;
  readonly work: (job: Job<never, unknown>, input: never) => unknown;
  readonly concurrency: number;
  readonly retries: number;
  readonly backOffMs: number;
  readonly timeLimit: Duration | undefined;
  readonly stalledMs: number;
  readonly atMostOnce: boolean;
  readonly coalesce: boolean;
  readonly isWorker: boolean;
}

const OPTIONS: OptionNames<JobOptions> = {
  concurrency: 'number',
  retries: 'number',
  backOff: true,
  timeLimit: true,
  stalledAfter: true,
  atMostOnce: 'boolean',
  coalesce: 'boolean',
  worker: 'boolean',
};

/** Errors: `invalid-argument`. */
export function parseDefinition(
  name: string,
  work: Definition['work'],
  options: JobOptions,
): Definition {
  if (typeof work !== 'function') throw invalidArgument('expected job(name, work, options)');
  checkOptions(options, OPTIONS);
  const { concurrency = 5, atMostOnce = false, retries = atMostOnce ? 0 : 3, timeLimit } = options;
  if (!Number.isInteger(concurrency) || concurrency < 1)
    throw invalidArgument('concurrency: expected a whole number from 1');
  if (!Number.isInteger(retries) && retries !== Infinity)
    throw invalidArgument('retries: expected a whole number');
  if (atMostOnce && retries > 0)
    throw invalidArgument('retries: a job with atMostOnce is never repeated');
  if (timeLimit !== undefined && parseDurationStrict(timeLimit, 'timeLimit') === 0)
    throw invalidArgument('timeLimit: expected more than 0');
  return {
    name,
    work,
    concurrency,
    retries,
    timeLimit,
    atMostOnce,
    backOffMs: parseDurationStrict(options.backOff ?? '1s', 'backOff'),
    stalledMs: Math.ceil(parseDurationStrict(options.stalledAfter ?? '15m', 'stalledAfter')),
    coalesce: options.coalesce ?? false,
    isWorker: options.worker ?? true,
  };
}
