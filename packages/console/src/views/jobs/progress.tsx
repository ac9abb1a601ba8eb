/** The progress bar for a job whose handler calls `job.updateProgress`. */
import type { JSX } from 'preact';
import type { JobReport } from '../../../../holdfast/src/model/jobs.ts';
import { findProgress } from '../../../../holdfast/src/operator/advice.ts';

export function progressCell(job: JobReport): JSX.Element | undefined {
  const percent = findProgress(job);
  if (percent === undefined) return undefined;
  const isAdvancing = job.state === 'running' && job.failureHandler === undefined;
  return (
    <span class={isAdvancing ? 'progress advancing' : 'progress'}>
      <progress aria-label="Progress" max={100} value={percent} />
      <span aria-hidden="true">{percent}%</span>
    </span>
  );
}
