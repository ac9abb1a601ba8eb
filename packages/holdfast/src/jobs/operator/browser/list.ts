/** Lists and counts the jobs behind the console's tabs. */
import { invalidArgument } from '../../../model/errors.ts';
import { JOB_COUNT_MAX, type JobBrowser, type ListedJob } from '../../../model/job-browser.ts';
import type { JobCounts, JobReport, JobState, ReportPage } from '../../../model/jobs.ts';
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

/** These jobs are listed in the order they'll run, and the others newest first. */
const OLDEST_FIRST: readonly JobState[] = ['running', 'waiting', 'delayed'];
/** The states that usually have few jobs come first, so that the others don't bury them. */
const STATE_ORDER: readonly JobState[] = [
  'in-doubt',
  'running',
  'failed',
  'waiting',
  'delayed',
  'completed',
  'cancelled',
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
  const list = parent || orderingKey ? listJobs : state ? listState : listAllStates;
  const { items, next } = await list(tables, options);
  return { items: await addKeyHolders(tables, items, limits), next };
}

/**
 * Lists one state after another. A cursor is a state, a dot, and the cursor within that state. If a
 * job changes state between two reads, the page only shows it as it was last seen.
 */
async function listAllStates(tables: Tables, options: ListOptions): Promise<ReportPage<JobReport>> {
  const { limit } = parsePage({ limit: options.limit }, []);
  const [first = STATE_ORDER[0], cursor] = options.after?.split('.') ?? [];
  const start = STATE_ORDER.indexOf(first as JobState);
  if (start < 0) throw invalidArgument('after: expected the `next` cursor from the previous page.');
  const jobs = new Map<string, JobReport>();
  const toPage = (next: string | undefined) => ({ items: [...jobs.values()], next });
  for (const state of STATE_ORDER.slice(start)) {
    const after = (state === first && cursor) || undefined;
    const room = limit - jobs.size;
    // Once the page is full, we only need to know whether there's another job.
    const page = await listState(tables, { ...options, state, after, limit: room || 1 });
    if (room === 0 && page.items.length > 0) return toPage(`${state}.`);
    for (const job of page.items) {
      const key = JSON.stringify([job.name, job.id]);
      // Deleting the earlier entry moves the job to its new state's part of the list.
      jobs.delete(key);
      jobs.set(key, job);
    }
    if (page.next) return toPage(`${state}.${page.next}`);
  }
  return toPage(undefined);
}

/** Reads a page from each job type, and keeps the first rows overall. */
async function listState(tables: Tables, options: ListOptions): Promise<ReportPage<JobReport>> {
  const { name, waitTimeout, signal } = options;
  const states = ALL_STATES.filter((state) => reportState(state) === options.state);
  // Workers keep moving an in-doubt job's due time, so we can't page by it. `listJobs` also rejects unknown states.
  if (options.state === 'in-doubt' || states.length === 0) return await listJobs(tables, options);
  const limits = parseLimits({ waitTimeout, signal });
  const { limit, after } = parsePage(options, ['time', 'string', 'string']);
  const direction = OLDEST_FIRST.includes(options.state!) ? 1 : -1;
  const { namespace } = tables;
  const groups =
    name === undefined
      ? await findGroups(tables, states, limits)
      : states.map((state) => ({ state, namespace, name: tables.checkJobName(name) }));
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

/**
 * Selects the group's jobs that come after the cursor. Jobs that are due in the same millisecond
 * are sorted by type, so the group's type decides whether those were already listed.
 */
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
