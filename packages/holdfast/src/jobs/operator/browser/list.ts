/** Lists and counts the jobs behind the console's tabs. */
import { JOB_COUNT_MAX, type JobBrowser, type ListedJob } from '../../../model/job-browser.ts';
import type { JobCounts, JobState, ReportPage } from '../../../model/jobs.ts';
import type { Limits } from '../../host.ts';
import { parseLimits } from '../../limits.ts';
import type { JobRow } from '../../store/schema.ts';
import { countUpTo, type UnionPart, type Value } from '../../store/statements.ts';
import type { Tables } from '../../store/tables.ts';
import { listJobs, toListWhere } from '../jobs.ts';
import { compareBytes, cutPage, parsePage } from '../pages.ts';
import {
  ALL_STATES,
  REPORT_COLUMNS,
  type ReportedRow,
  reportJob,
  reportState,
  sumByState,
} from '../reports.ts';
import { findGroups, type Group, readParts } from './groups.ts';
import { addKeyHolders } from './key-holders.ts';

type ListOptions = Parameters<JobBrowser['list']>[0];

/** These jobs are listed in the order they'll run. */
const OLDEST_FIRST: readonly (JobState | undefined)[] = ['running', 'waiting', 'delayed'];
/** In-doubt jobs are in neither list, because workers keep moving their due time. */
const NEWEST_FIRST: readonly (JobState | undefined)[] = [
  'failed',
  'cancelled',
  'completed',
  'skipped',
];

export async function countByState(
  tables: Tables,
  { name, parent, orderingKey, ...waits }: Parameters<JobBrowser['count']>[0],
): Promise<JobCounts> {
  const where = toListWhere(tables, { name, parent, orderingKey });
  const counts = ALL_STATES.map((state) =>
    countUpTo('jobs', { where: { state, ...where }, groupBy: ['state'], limit: JOB_COUNT_MAX }),
  );
  const sums = sumByState((await tables.run(counts, parseLimits(waits))).flat());
  // Several row states count as waiting, so their sum can exceed the cap.
  return { ...sums, ...(sums.waiting && { waiting: Math.min(sums.waiting, JOB_COUNT_MAX) }) };
}

export async function listByTime(
  tables: Tables,
  options: ListOptions,
): Promise<ReportPage<ListedJob>> {
  const { state, parent, orderingKey, waitTimeout, signal } = options;
  const limits = parseLimits({ waitTimeout, signal });
  const canMerge = !parent && !orderingKey && [...OLDEST_FIRST, ...NEWEST_FIRST].includes(state);
  const { items, next } = canMerge
    ? await mergeGroups(tables, options, limits)
    : await listJobs(tables, options);
  return { items: await addKeyHolders(tables, items, limits), next };
}

/** Reads a page from each job type, and keeps the first rows overall. */
async function mergeGroups(tables: Tables, options: ListOptions, limits: Limits) {
  const { limit, after } = parsePage(options, ['time', 'string', 'string']);
  const direction = NEWEST_FIRST.includes(options.state) ? -1 : 1;
  const states = ALL_STATES.filter((state) => reportState(state) === options.state);
  const groups =
    options.name === undefined
      ? await findGroups(tables, states, limits)
      : states.map((state) => ({
          state,
          namespace: tables.namespace,
          name: tables.checkJobName(options.name!),
        }));
  const parts = groups.map(
    (group): UnionPart<JobRow> => ({
      ...(after ? continueGroup(group, after, direction) : { where: group }),
      orderBy: ['due_at', 'id'],
      isDescending: direction < 0,
      limit: limit + 1,
    }),
  );
  const found = await readParts(tables, { columns: REPORT_COLUMNS, parts }, limits);
  found.sort((a, b) => direction * compareByTime(a, b));
  const { rows, next } = cutPage(found, limit, (last) => [last.due_at, last.name, last.id]);
  return { items: rows.map((row) => reportJob(row, tables.now())), next };
}

function compareByTime(a: ReportedRow, b: ReportedRow): number {
  return a.due_at - b.due_at || compareBytes(a.name, b.name) || compareBytes(a.id, b.id);
}

/** Selects the group's jobs after the cursor. Within the cursor's millisecond, the job type decides which side a job is on. */
function continueGroup(
  group: Group,
  cursor: readonly Value[],
  direction: 1 | -1,
): Pick<UnionPart<JobRow>, 'where' | 'after'> {
  const [dueAtMs, name, id] = cursor as [number, string, string];
  if (group.name === name) return { where: group, after: [dueAtMs, id] };
  const wasListed = direction * compareBytes(group.name, name) < 0;
  const fromMs = wasListed ? dueAtMs + direction : dueAtMs;
  return { where: { ...group, due_at: direction > 0 ? { atLeast: fromMs } : { atMost: fromMs } } };
}
