/** `holdfast jobs`: lists and repairs the jobs in a guarded database. */
import { InvalidArgumentError } from 'commander';
import { invalidArgument } from '../../model/errors.ts';
import { isPayloadErased, type JobDetails, type JobId, type JobReport } from '../../model/jobs.ts';
import {
  adviseOnJob,
  describeCause,
  describeHandler,
  describeState,
  describeWaiting,
  findProgress,
  JOB_STATES,
  warnAboutHandler,
} from '../../operator/advice.ts';
import { excerptIfLarge, formatSize } from '../../operator/excerpts.ts';
import {
  type Confirmations,
  type JobRepair,
  repairFailed,
  repairJob,
  requireJob,
} from '../../operator/repairs.ts';
import { Command } from '../command.ts';
import { oneOf } from '../options.ts';
import { print, printResult } from '../output.ts';
import { formatHistory } from './history.ts';
import { formatBulkOutcome, INCLUDE_ORDERED_OPTION, warnIfIncluded } from './out-of-order.ts';
import {
  AFTER_OPTION,
  type Columns,
  formatCommand,
  formatDetails,
  indent,
  LIMIT_OPTION,
  printFindings,
  printPage,
} from './print.ts';
import { addStoreOptions, LIMITS, type StoreValues, withDatabase } from './stores.ts';

const RUN_OPTION = [
  '--run <schedule/run-id>',
  'Only include jobs that were enqueued by this scheduled run',
  parseRun,
] as const;
const FORCE_OPTION = [
  '--force',
  'Confirm that a job with atMostOnce may run a second time',
] as const;

/** A list leaves out these columns if none of its jobs has a value for them. */
const OPTIONAL_COLUMNS = ['PROGRESS', 'DUE', 'ORDERING KEY', 'UNIQUE KEY'];
const COLUMNS: Columns<JobReport> = {
  NAME: (job) => job.name,
  ID: (job) => job.id,
  STATE: describeState,
  PROGRESS: formatProgress,
  DUE: (job) => (job.state === 'delayed' ? formatDueTime(job) : undefined),
  'ORDERING KEY': ({ orderingKey, holdsKey }) =>
    holdsKey ? `${orderingKey} (holds it)` : orderingKey,
  'UNIQUE KEY': (job) => job.uniqueKey,
  ATTEMPTS: (job) => job.attempts,
  COMMITS: (job) => job.commits,
  UPDATED: (job) => new Date(job.updatedAtMs).toJSON(),
  HOLDER: (job) => job.holder,
  CAUSE: (job) =>
    [describeCause(job), describeHandler(job)].filter(Boolean).join('; ') || undefined,
};
const DETAILS: Columns<JobDetails> = {
  ...COLUMNS,
  CAUSE: describeCause,
  'FAILURE HANDLER': (job) => job.failureHandler,
  'FAILURE HANDLER ERROR': (job) => job.failureHandlerErrorDetail ?? job.failureHandlerError,
  ENQUEUED: (job) => new Date(job.enqueuedAtMs).toJSON(),
  CRASHES: (job) => job.crashes || undefined,
  DUE: formatDueTime,
  'ORDERING KEY': (job) => job.orderingKey,
  'KEY HELD BY': ({ keyHolder }) => keyHolder && `${keyHolder.id} (${keyHolder.state})`,
  'WAITING FOR KEY': ({ waitingForKey }) =>
    waitingForKey === undefined ? undefined : describeWaiting(waitingForKey),
  'STARTED BY': ({ parent }) => parent && `${parent.name}/${parent.id}`,
  PAYLOAD: (job) =>
    isPayloadErased(job)
      ? "erased, because the job's type has keepPayload: false"
      : formatValue(job.payload),
  CHECKPOINT: (job) => JSON.stringify(job.checkpoint),
  RESULT: (job) => formatValue(job.result),
};

export const command = addStoreOptions(
  new Command('jobs')
    .description(`List, retry, and cancel background jobs

  holdfast jobs --database postgres://app@db/shop
  holdfast jobs --name invoice --state failed
  holdfast jobs --name sync --ordering-key account/7
  holdfast jobs show invoice 2027-01/ada
  holdfast jobs retry invoice 2027-01/ada
  holdfast jobs retry invoice --failed
  holdfast jobs retry --failed --run billing/2027-01-01T02:00:00.000Z

A job that you retry or restart always resumes from its last checkpoint, and doesn't repeat completed effects.`)
    .option('--name <name>', 'Filter by job type')
    .option('--state <state>', `Filter by state: ${JOB_STATES.join(', ')}`, oneOf(JOB_STATES))
    .option('--ordering-key <key>', 'Filter by ordering key (requires --name)')
    .option(...RUN_OPTION)
    .option(...LIMIT_OPTION)
    .option(...AFTER_OPTION),
).handle(({ name, state, orderingKey, run, limit, after, ...values }) =>
  withDatabase(values, async ({ jobs }, stores) => {
    const page = await jobs.list({
      ...LIMITS,
      name,
      state,
      orderingKey,
      parent: run,
      limit,
      after,
    });
    if (values.json) return print(JSON.stringify(page));
    printPage(page, chooseColumns(page.items), 'jobs');
    await printFindings(stores);
  }),
);

addStoreOptions(
  verbForOne('show', "Show a job's payload, checkpoint, result, full error, and last ten attempts"),
).handle((values) =>
  withDatabase(values, async (database, stores) => {
    const job = await requireJob(database, values, LIMITS);
    const notes = [
      indent(job.errorDetail?.split('\n') ?? []),
      formatHistory(job),
      [warnAboutHandler(job) ?? []].flat(),
      [adviseOnJob(job) ?? []].flat(),
      [stores.describe()!],
    ];
    printResult(
      values.json,
      [
        ...formatDetails(job, DETAILS),
        ...notes.flatMap((lines) => (lines.length > 0 ? ['', ...lines] : [])),
      ],
      job,
    );
  }),
);

addStoreOptions(
  verbForMany(
    'retry',
    `Queue a job to run now

You can retry a job that failed, was cancelled, or is in doubt. Retrying a waiting or delayed job skips any remaining
delay.

A failed or cancelled job has given up its ordering key, so it could overwrite the changes of newer jobs with that key. It's
only retried if you pass --include-ordered.`,
    'Retry all failed and in-doubt jobs',
  )
    .option(...FORCE_OPTION)
    .option(...INCLUDE_ORDERED_OPTION),
).handle((values) => repairSelected('retry', values));

addStoreOptions(
  verbForOne('restart', "Abort a hung job's current attempt and start a new one")
    .option(...FORCE_OPTION)
    .option(...INCLUDE_ORDERED_OPTION),
).handle((values) => repairOne('restart', values));

addStoreOptions(
  verbForMany(
    'cancel',
    `Cancel a job

A cancelled job can't commit its transactions or start new effects (external API calls). To undo this, use holdfast jobs
retry.

If the job's type has keepPayload: false, cancelling it erases its payload, so you can't retry it afterward. It's only
cancelled if you pass --erase-payload.`,
    'Cancel all failed jobs',
  )
    .option('--force', "Confirm that the job's pending onFailure handler may be skipped")
    .option('--erase-payload', 'Confirm that a job with keepPayload: false may lose its payload'),
).handle((values) => repairSelected('cancel', values));

function chooseColumns(jobs: readonly JobReport[]): Columns<JobReport> {
  return Object.fromEntries(
    Object.entries(COLUMNS).filter(
      ([title, cell]) =>
        !OPTIONAL_COLUMNS.includes(title) || jobs.some((job) => cell(job) !== undefined),
    ),
  );
}

function formatProgress(job: JobReport): string | undefined {
  const percent = findProgress(job);
  return percent === undefined ? undefined : `${percent}%`;
}

function formatValue(value: unknown): string | undefined {
  const excerpt = excerptIfLarge(value);
  if (!excerpt) return JSON.stringify(value);
  return `${excerpt.text} (add --json to see all ${formatSize(excerpt)})`;
}

function formatDueTime({ dueAtMs }: JobReport): string | undefined {
  return dueAtMs === undefined ? undefined : new Date(dueAtMs).toJSON();
}

function verbForOne(name: string, about: string) {
  return command.verb(name, about).argument('<name>').argument('<id>');
}

function verbForMany(name: string, about: string, many: string) {
  return command
    .verb(name, about)
    .argument('[name]')
    .argument('[id]')
    .option('--failed', `${many} that match the name or --run`)
    .option(...RUN_OPTION);
}

interface RepairValues extends StoreValues, Confirmations {
  readonly json: boolean | undefined;
  readonly force?: boolean | undefined;
}

interface Selection {
  readonly name: string | undefined;
  readonly id: string | undefined;
  readonly failed: boolean | undefined;
  readonly run: JobId | undefined;
}

async function repairSelected(
  repair: 'retry' | 'cancel',
  { name, id, failed, run, ...values }: RepairValues & Selection,
): Promise<number> {
  if (name && id && !failed && !run) return await repairOne(repair, { ...values, name, id });
  if (!failed || id !== undefined || !(name ?? run))
    throw invalidArgument(
      "Pass a job's name and ID, or pass --failed with either a name or --run.",
    );
  if (values.force)
    throw invalidArgument("--force only applies to a single job. Pass the job's name and ID.");
  const { includeOrdered, erasePayload } = values;
  const filter = { name, parent: run };
  warnIfIncluded(includeOrdered);
  return await withDatabase(values, async (database, stores) => {
    const outcome = await repairFailed(database, repair, {
      ...LIMITS,
      ...filter,
      includeOrdered,
      erasePayload,
    });
    printResult(values.json, formatBulkOutcome(outcome, filter, stores), outcome);
  });
}

function repairOne(
  repair: JobRepair,
  { name, id, force, includeOrdered, erasePayload, ...values }: RepairValues & JobId,
): Promise<number> {
  warnIfIncluded(includeOrdered);
  return withDatabase(values, async (database, stores) => {
    const outcome = await repairJob(database, repair, {
      ...LIMITS,
      name,
      id,
      force,
      includeOrdered,
      erasePayload,
    });
    const undo =
      repair === 'cancel' && !outcome.isPermanent
        ? [formatCommand(stores, 'jobs retry', { words: [name, id] })]
        : [];
    printResult(values.json, [outcome.text, ...indent(undo)], outcome);
  });
}

function parseRun(text: string): JobId {
  const [, name, id] = /^(.+)\/(\d{4}-[\d-]{5}T[\d:.]{12}Z)$/s.exec(text) ?? [];
  if (name && id) return { name, id };
  throw new InvalidArgumentError(
    'Expected a schedule name and a run ID from holdfast cron history, such as billing/2027-01-01T02:00:00.000Z.',
  );
}
