/** The bar chart of recently completed and failed jobs. */
import type { JSX } from 'preact';
import type { JobActivity } from '../../../../holdfast/src/model/job-browser.ts';
import { actionCount, read } from '../../api.ts';
import { formatDuration, formatElapsed, formatTime, now } from '../../clock.ts';
import { type Polled, usePolling } from '../../polling.ts';

/** This is the console's most expensive read, so it's polled less often than the others. */
const POLL_MS = 5_000;
/** The part of each bucket's width that its bar fills. */
const BAR_WIDTH = 0.8;
/**
 * A bar's minimum height in percent, so that one failure is visible next to thousands of completed
 * jobs.
 */
const BAR_HEIGHT_MIN = 3;

/** Polls the chart's data for one job type, or for all types if `name` is empty. */
export function useActivity(name: string): Polled<JobActivity> {
  return usePolling((stop) => read('job-activity', { name }, stop), [actionCount.value], POLL_MS);
}

export function ActivityChart({
  activity: { response, error },
}: {
  readonly activity: Polled<JobActivity>;
}): JSX.Element {
  return (
    <section class="card activity" aria-label="Recent activity">
      {response && <Activity {...response} />}
      {!response && !error && <p class="faint">Loading…</p>}
      {error && <p role="alert">Couldn't update the chart: {error.message}</p>}
    </section>
  );
}

function Activity({ buckets, bucketMs, cutoffMs, durations }: JobActivity): JSX.Element {
  const completed = buckets.reduce((sum, bucket) => sum + bucket.completed, 0);
  const failed = buckets.reduce((sum, bucket) => sum + bucket.failed, 0);
  if (completed + failed === 0)
    return (
      <p class="faint">
        No jobs finished in the last 24 hours, except for any that have since been deleted.
      </p>
    );
  const fromMs = cutoffMs ?? buckets[0]!.startMs;
  const since = formatTime(fromMs);
  const peak = Math.max(...buckets.map((bucket) => bucket.completed + bucket.failed));
  const interval = bucketMs < 60_000 ? `${bucketMs / 1_000} s` : `${bucketMs / 60_000} min`;
  return (
    <>
      <dl class="figures">
        <Figure label="Completed" value={completed.toLocaleString()} swatch="completed" />
        <Figure label="Failed" value={failed.toLocaleString()} swatch="failed" />
        {durations && <Figure label="Median duration" value={formatElapsed(durations.medianMs)} />}
        {durations && <Figure label="95th percentile" value={formatElapsed(durations.p95Ms)} />}
      </dl>
      <div class="plot">
        <small>
          Last {formatDuration(now.value - fromMs)} · up to {peak.toLocaleString()} per {interval}
        </small>
        <svg
          role="img"
          aria-label={`${completed} jobs completed and ${failed} failed since ${since}`}
          viewBox={`0 0 ${buckets.length} 100`}
          preserveAspectRatio="none"
        >
          {buckets.map((bucket, at) => (
            <Bar key={bucket.startMs} {...bucket} x={at} peak={peak} />
          ))}
        </svg>
        <div class="axis">
          <small>{since}</small>
          {cutoffMs !== undefined && <small>Older jobs aren't charted</small>}
          <small>Now</small>
        </div>
      </div>
    </>
  );
}

function Figure(props: {
  readonly label: string;
  readonly value: string;
  readonly swatch?: string;
}): JSX.Element {
  return (
    <div>
      <dt class={props.swatch && `swatch ${props.swatch}`}>{props.label}</dt>
      <dd>{props.value}</dd>
    </div>
  );
}

function Bar(
  props: JobActivity['buckets'][number] & { readonly x: number; readonly peak: number },
): JSX.Element {
  const { startMs, completed, failed, peak } = props;
  const toHeight = (count: number) => count && Math.max(BAR_HEIGHT_MIN, (100 * count) / peak);
  const [total, bottom] = [toHeight(completed + failed), toHeight(failed)];
  const bar = { x: props.x + (1 - BAR_WIDTH) / 2, width: BAR_WIDTH };
  return (
    <g>
      <title>{`${formatTime(startMs)}: ${completed} completed, ${failed} failed`}</title>
      <rect class="bucket" x={props.x} width="1" height="100" />
      <rect class="completed" {...bar} y={100 - total} height={total - bottom} />
      <rect class="failed" {...bar} y={100 - bottom} height={bottom} />
    </g>
  );
}
