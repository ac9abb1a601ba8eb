/** Formats a job's last attempts for `holdfast jobs show`. */
import type { JobAttempt, JobDetails } from '../../model/jobs.ts';
import { table } from '../locks/list-locks.ts';
import { indent } from './print.ts';

const TITLES = ['ATTEMPT', 'STARTED', 'ENDED', 'OUTCOME', 'HOLDER'];

/** Returns a table with a row for each attempt, and that attempt's error below the row. */
export function formatHistory({ history }: JobDetails): string[] {
  if (history.length === 0) return [];
  const [heading, ...rows] = table([TITLES, ...history.map(toCells)]);
  const errors = history.map(({ error, errorDetail }) => (errorDetail ?? error)?.split('\n') ?? []);
  return [heading!, ...rows.flatMap((row, at) => [row, ...indent(errors[at]!)])];
}

function toCells({ attempt, startedAtMs, endedAtMs, outcome, holder }: JobAttempt): string[] {
  const ended = endedAtMs === undefined ? '-' : new Date(endedAtMs).toJSON();
  return [String(attempt), new Date(startedAtMs).toJSON(), ended, outcome, holder];
}
