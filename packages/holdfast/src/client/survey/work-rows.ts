/** Jobs and effects as the console and the command show them. Pure, also for browsers. */
import type { EffectReport, JobReport } from '../../model/work.ts';

const CHECKPOINT_LENGTH_MAX = 80;

type JobSummary = Omit<JobReport, 'checkpoint'> & { readonly progress: string };

/** `database` is the index of the guard. Two databases may use the same id. */
export type JobRow = JobSummary & { readonly database: number };
export type EffectRow = EffectReport & { readonly database: number };

/** Replaces the checkpoint, which may be large, with a short text. */
export function summarizeJob({ checkpoint, ...job }: JobReport): JobSummary {
  if (checkpoint === undefined) return { ...job, progress: 'no checkpoint' };
  const json = JSON.stringify(checkpoint);
  const shown =
    json.length > CHECKPOINT_LENGTH_MAX ? `${json.slice(0, CHECKPOINT_LENGTH_MAX)}…` : json;
  return {
    ...job,
    progress: `at ${shown} after ${job.commits} commit${job.commits === 1 ? '' : 's'}`,
  };
}
