/** The console's endpoints for jobs and effects. */
import { readBody } from '../../base/read-body.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { JobSelection } from '../../model/job-browser.ts';
import type { JobOperations } from '../../model/job-operations.ts';
import type {
  DatabaseWaitOptions,
  JobDetails,
  JobFilter,
  JobState,
  PageOptions,
} from '../../model/jobs.ts';
import { excerptIfLarge } from '../excerpts.ts';
import {
  type Confirmations,
  type JobRepair,
  missingJob,
  parseResolution,
  repairFailed,
  repairJob,
  requireEffect,
  requireJob,
  resolveEffect,
} from '../repairs.ts';
import { readWithin } from '../stores.ts';
import {
  type ConsoleCall,
  parseLimit,
  type ReadRoutes,
  type Route,
  requirePermission,
  WAIT_MS,
} from './call.ts';
import { type JobAction, type JobData, type JobReads, PAGE_LENGTH } from './protocol.ts';
import { queued } from './read-queue.ts';

/**
 * Limits how much memory a request can use. The guard applies its own size limit to an effect's
 * response.
 */
const BODY_BYTES_MAX = 1 << 20;

interface JobCall extends ConsoleCall {
  readonly database: JobOperations;
  readonly id: string;
  readonly limits: DatabaseWaitOptions;
}

const readJob = readDatabase((call) =>
  requireJob(call.database, call, call.limits).then(toJobData),
);
const readEffect = readDatabase(({ database, id, limits }) => requireEffect(database, id, limits));

export const JOB_READS: ReadRoutes<JobReads> = {
  jobs: readDatabase((call) => {
    const state = (call.query.get('state') || undefined) as JobState | undefined;
    return call.database.jobBrowser.list({ ...parseSelection(call), ...parsePage(call), state });
  }),
  'job-counts': readDatabase((call) => call.database.jobBrowser.count(parseSelection(call))),
  'job-search': readDatabase(({ database, query, limits }) =>
    database.jobBrowser.search(query.get('search') ?? '', limits),
  ),
  'job-activity': readDatabase(({ database, name, limits }) =>
    database.jobBrowser.activity({ ...limits, name: name || undefined }),
  ),
  job: readDatabase(async ({ database, name, id, limits }) => {
    const job = await database.jobBrowser.history({ name, id }, limits);
    if (job) return job;
    throw missingJob({ name, id });
  }),
  effects: readDatabase((call) => call.database.effects.list(parsePage(call))),
  async effect(call) {
    const { payload, responses, result, errorDetail, ...report } = await readEffect(call);
    return report;
  },
  // The data may be personal or secret, so a read-only console never shows it.
  'job-data': (call) => requirePermission(call).then(() => readJob(call)),
  'effect-data': (call) => requirePermission(call).then(() => readEffect(call)),
};

export const JOB_ACTIONS: Readonly<Record<JobAction, Route>> = {
  'retry-job': repairOne('retry'),
  'restart-job': repairOne('restart'),
  'cancel-job': repairOne('cancel'),
  'retry-failed': repairAll('retry'),
  'cancel-failed': repairAll('cancel'),
  async 'resolve-effect'(call) {
    const version = call.query.get('version') ?? '';
    const decision = call.query.get('decision') ?? '';
    const resolution = await parseResolution(decision, () => readResponse(call));
    return await withDatabase(({ database, id, limits }) =>
      resolveEffect(database, resolution, { ...limits, id, version }),
    )(call);
  },
};

function toJobData(job: JobDetails): JobData {
  const payloadExcerpt = excerptIfLarge(job.payload);
  const resultExcerpt = excerptIfLarge(job.result);
  return {
    ...job,
    payload: payloadExcerpt ? undefined : job.payload,
    result: resultExcerpt ? undefined : job.result,
    payloadExcerpt,
    resultExcerpt,
  };
}

function withDatabase<T>(route: (call: JobCall) => Promise<T>): (call: ConsoleCall) => Promise<T> {
  return async (call) => {
    const { stores, query, signal } = call;
    const database = await readWithin(stores, WAIT_MS, () => stores.findDatabase());
    if (!database)
      throw new HoldfastError(
        'not-found',
        'This console has no database with jobs and effects. Mount it with holdfast.console(…), or pass --database.',
      );
    return await route({
      ...call,
      database,
      id: query.get('id') ?? '',
      limits: { waitTimeout: WAIT_MS, signal },
    });
  };
}

function readDatabase<T>(route: (call: JobCall) => Promise<T>): Route<T> {
  return queued('database', withDatabase(route));
}

function repairOne(repair: JobRepair): Route {
  return withDatabase(({ database, name, id, query, limits }) =>
    repairJob(database, repair, {
      ...limits,
      name,
      id,
      ...parseConfirmation({ query }),
      force: query.get('force') === 'true',
      seen: query.get('seen') ?? undefined,
    }),
  );
}

function repairAll(repair: 'retry' | 'cancel'): Route {
  return withDatabase((call) =>
    repairFailed(call.database, repair, {
      ...parseFilter(call),
      ...parseConfirmation(call),
      ...call.limits,
    }),
  );
}

function parseConfirmation({ query }: Pick<ConsoleCall, 'query'>): Confirmations {
  return {
    includeOrdered: query.get('includeOrdered') === 'true',
    erasePayload: query.get('erasePayload') === 'true',
  };
}

function parseFilter({ name, query }: ConsoleCall): JobFilter {
  const parent = { name: query.get('parentName') ?? '', id: query.get('parentId') ?? '' };
  return { name: name || undefined, parent: parent.name || parent.id ? parent : undefined };
}

function parseSelection(call: JobCall): JobSelection {
  const orderingKey = call.query.get('orderingKey') || undefined;
  return { ...parseFilter(call), ...call.limits, orderingKey };
}

function parsePage(call: JobCall): PageOptions {
  const after = call.query.get('after') || undefined;
  return { ...call.limits, limit: parseLimit(call, PAGE_LENGTH), after };
}

/** An effect's response is sent in the request body, because servers and proxies log URLs. */
async function readResponse({ stores, request }: ConsoleCall): Promise<string> {
  const body = await readWithin(stores, WAIT_MS, ({ signal }) =>
    readBody(request, signal!, BODY_BYTES_MAX),
  );
  if (!body)
    throw new HoldfastError(
      'request-too-large',
      `The request is larger than ${BODY_BYTES_MAX} bytes.`,
    );
  if (body.length > 0) return new TextDecoder().decode(body);
  throw invalidArgument(
    "The effect's response is missing. Make sure that the console's route forwards the request body.",
  );
}
