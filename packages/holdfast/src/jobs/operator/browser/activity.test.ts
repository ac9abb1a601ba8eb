/** Tests the data behind the console's job activity chart. */

import { expect, test } from 'vitest';
import { type FinishedRow, summarizeActivity } from './activity.ts';

const NOW_MS = Date.UTC(2027, 0, 3, 12, 0, 2);

function finished(agoSeconds: number, tookMs = 100, state: FinishedRow['state'] = 'completed') {
  const updated_at = NOW_MS - 1_000 * agoSeconds;
  return { state, updated_at, started_at: updated_at - tookMs };
}

test.each([0, 299, 300, 3_599, 7_200, 86_400])(
  'the chart puts a job that finished %i seconds ago in the right bucket',
  (agoSeconds) => {
    const row = finished(agoSeconds);
    const { buckets, bucketMs } = summarizeActivity([{ rows: [row], isPartial: false }], NOW_MS);
    const { startMs } = buckets.find(({ completed }) => completed === 1)!;
    expect(startMs).toBe(row.updated_at - (row.updated_at % bucketMs));
    expect(buckets.at(-1)!.startMs).toBe(NOW_MS - (NOW_MS % bucketMs));
    expect(buckets.length).toBeGreaterThanOrEqual(24);
    expect(buckets.length).toBeLessThanOrEqual(61);
  },
);

test("the chart starts at the oldest sampled job, so jobs that weren't read don't look like a lull", () => {
  const rare = { rows: [finished(3_000, 100, 'failed'), finished(5, 100, 'failed')] };
  const summarize = (isPartial: boolean) => {
    const busy = { rows: [finished(1), finished(60)], isPartial };
    const { buckets, cutoffMs } = summarizeActivity([busy, { ...rare, isPartial: false }], NOW_MS);
    return { cutoffMs, failed: buckets.reduce((sum, { failed }) => sum + failed, 0) };
  };
  expect(summarize(true)).toEqual({ cutoffMs: NOW_MS - 60_100, failed: 1 });
  expect(summarize(false)).toEqual({ cutoffMs: undefined, failed: 2 });
});

test('a job from a process whose clock is ahead counts in the last bucket', () => {
  const { buckets } = summarizeActivity([{ rows: [finished(-60)], isPartial: false }], NOW_MS);
  expect(buckets.at(-1)!.completed).toBe(1);
});

test('duration percentiles leave out failed jobs', () => {
  const rows = Array.from({ length: 100 }, (_, at) => finished(1, 100 - at));
  const failures = Array.from({ length: 50 }, () => finished(1, 9_000, 'failed'));
  const { durations } = summarizeActivity(
    [{ rows: [...rows, ...failures], isPartial: false }],
    NOW_MS,
  );
  expect(durations).toEqual({ medianMs: 50, p95Ms: 95 });
});
