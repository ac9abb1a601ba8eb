/** Derives the throughput chart from the newest completed and failed jobs. */
import type { JobActivity, JobBrowser } from '../../../model/job-browser.ts';
import { parseLimits } from '../../limits.ts';
import type { JobRow } from '../../store/schema.ts';
import type { Tables } from '../../store/tables.ts';
import { ALL_STATES } from '../reports.ts';
import { findGroups, listTypes, readNewest, type Sample } from './groups.ts';

export type FinishedRow = Pick<JobRow, 'state' | 'started_at' | 'updated_at'>;

const BUCKETS_MAX = 60;
const BUCKETS_MIN = 24;
const BUCKET_SECONDS = [5, 10, 30, 60, 120, 300, 600, 1_800];
const SPAN_MS_MAX = 24 * 3_600_000;

export async function readActivity(
  tables: Tables,
  { name, ...waits }: Parameters<JobBrowser['activity']>[0],
): Promise<JobActivity> {
  const limits = parseLimits(waits);
  const all = await findGroups(tables, ALL_STATES, limits);
  const groups = all.filter(
    (group) => ['completed', 'failed'].includes(group.state) && group.name === (name ?? group.name),
  );
  const columns = ['started_at', 'updated_at'] as const;
  const samples = await readNewest(tables, { groups, columns }, limits);
  return { types: listTypes(all), ...summarizeActivity(samples, tables.now()) };
}

/**
 * The chart only covers the time span that all the samples cover. Before that, some jobs weren't
 * read, so the chart would show a lull that didn't happen.
 */
export function summarizeActivity(
  samples: readonly Sample<FinishedRow>[],
  nowMs: number,
): Omit<JobActivity, 'types'> {
  const earliestMs = nowMs - SPAN_MS_MAX;
  const fromMs = Math.max(earliestMs, ...samples.filter((one) => one.isPartial).map(findCutoff));
  const rows = samples.flatMap((one) => one.rows).filter((row) => row.updated_at >= fromMs);
  const cutoffMs = fromMs > earliestMs ? fromMs : undefined;
  const firstMs = cutoffMs ?? rows.reduce((ms, row) => Math.min(ms, row.updated_at), nowMs);
  const bucketMs = 1_000 * BUCKET_SECONDS.find((s) => nowMs - firstMs < 1_000 * s * BUCKETS_MAX)!;
  const toBucket = (ms: number) => Math.floor(Math.min(ms, nowMs) / bucketMs);
  const last = toBucket(nowMs);
  const length = Math.max(last - toBucket(firstMs) + 1, cutoffMs === undefined ? BUCKETS_MIN : 1);
  const first = last - length + 1;
  const buckets = Array.from({ length }, (_, at) => ({
    startMs: (first + at) * bucketMs,
    completed: 0,
    failed: 0,
  }));
  for (const { state, updated_at } of rows)
    buckets[toBucket(updated_at) - first]![state === 'failed' ? 'failed' : 'completed']++;
  return { bucketMs, buckets, cutoffMs, durations: findDurations(rows) };
}

/** Jobs of one type start in the order they're due, so the jobs that weren't read started before any in the sample. */
function findCutoff({ rows }: Sample<FinishedRow>): number {
  return Math.min(...rows.map(({ started_at, updated_at }) => started_at ?? updated_at));
}

function findDurations(rows: readonly FinishedRow[]): JobActivity['durations'] {
  const sorted = rows
    .filter(({ state, started_at }) => state === 'completed' && started_at !== null)
    .map(({ started_at, updated_at }) => Math.max(0, updated_at - started_at!))
    .sort((a, b) => a - b);
  if (sorted.length === 0) return undefined;
  const percentile = (share: number) => sorted[Math.ceil(share * sorted.length) - 1]!;
  return { medianMs: percentile(0.5), p95Ms: percentile(0.95) };
}
