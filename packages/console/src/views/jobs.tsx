/** The page of jobs, where a person cancels or restarts one. */
import type { JSX } from 'preact';
import type { JobRow } from '../../../holdfast/src/client/survey/work-rows.ts';
import { act } from '../api.ts';
import type { Column } from '../parts.tsx';
import { type ControlProps, WorkPage } from './work.tsx';

const COLUMNS: readonly Column<JobRow>[] = [
  { title: 'progress', cell: ({ progress }) => progress, width: '2fr' },
  { title: 'attempt', cell: ({ attempt }) => attempt, width: '4rem', isWide: true },
];

export function Jobs(): JSX.Element {
  return (
    <WorkPage
      kind="job"
      select={({ jobs }) => jobs}
      columns={COLUMNS}
      empty="There is no job. Programs start them with db.job(…)."
      Control={Control}
    />
  );
}

function Control({
  row: { id, database, state },
  start,
}: ControlProps<JobRow>): JSX.Element | null {
  const query = { name: id, database: `${database}` };
  const cancel = (): Promise<void> =>
    start(() => act('cancel-job', query).then(() => 'The job is cancelled.'));
  const restart = (): Promise<void> =>
    start(() =>
      act('restart-job', query).then(() => 'The job runs again when a process calls it.'),
    );
  if (state === 'done') return null;
  return (
    <div class="tools">
      <button type="button" onClick={() => void restart()}>
        Restart from the checkpoint
      </button>
      <button type="button" disabled={state === 'cancelled'} onClick={() => void cancel()}>
        Cancel the job
      </button>
    </div>
  );
}
