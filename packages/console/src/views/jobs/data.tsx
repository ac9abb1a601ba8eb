/** A job's payload, result, and error messages, which only appear after a click. */

import type { ComponentChildren, JSX } from 'preact';
import type { JobHistory } from '../../../../holdfast/src/model/job-browser.ts';
import { isPayloadErased } from '../../../../holdfast/src/model/jobs.ts';
import type { JobData } from '../../../../holdfast/src/operator/console/protocol.ts';
import { type Excerpt, formatSize } from '../../../../holdfast/src/operator/excerpts.ts';
import { program, read } from '../../api.ts';
import type { Column } from '../../parts.tsx';
import { HiddenData, jsonCell, LongText } from '../records.tsx';

const DATA: readonly Column<JobData>[] = [
  { title: 'Error', cell: ({ errorDetail }) => errorDetail && <pre>{errorDetail}</pre> },
  {
    title: 'Error in onFailure',
    cell: ({ failureHandlerErrorDetail: text }) => text && <pre>{text}</pre>,
  },
  { title: 'Payload', cell: payloadCell },
  { title: 'Checkpoint', cell: ({ checkpoint }) => jsonCell(checkpoint) },
  { title: 'Result', cell: ({ result, resultExcerpt }) => valueCell(result, resultExcerpt) },
  { title: 'Errors by attempt', cell: attemptErrorsCell },
];

export function HiddenJobData({ job }: { readonly job: JobHistory }): JSX.Element {
  const { name, id } = job;
  return (
    <HiddenData
      key={`${job.state} ${job.attempts}`}
      label={labelData(job)}
      read={() => read('job-data', { name, id })}
      columns={DATA}
    />
  );
}

function labelData({ error, attempts, keepsPayload }: JobHistory): string {
  if (error) return attempts > 1 ? 'payload and full errors' : 'payload and full error';
  return attempts > 1 && keepsPayload ? 'payload, result, and errors' : 'payload and result';
}

function payloadCell(job: JobData): ComponentChildren {
  if (!isPayloadErased(job)) return valueCell(job.payload, job.payloadExcerpt);
  return <span class="faint">Erased, because the job's type has keepPayload: false.</span>;
}

function valueCell(value: unknown, excerpt: Excerpt | undefined): ComponentChildren {
  if (!excerpt) return jsonCell(value);
  return (
    <>
      <LongText text={excerpt.text} />
      <small>
        This is only the start. To see all {formatSize(excerpt)}, use{' '}
        <code>{program.value} jobs show --json</code>.
      </small>
    </>
  );
}

function attemptErrorsCell({ history, errorDetail, attempts }: JobData): ComponentChildren {
  const failed = history.filter(({ error }) => error !== undefined);
  // The job's own error is already shown above.
  if (failed.length === 0 || (attempts === 1 && errorDetail)) return undefined;
  return failed.map((one) => (
    <pre key={one.attempt}>
      <b>Attempt {one.attempt}</b>
      {`\n${one.errorDetail ?? one.error}`}
    </pre>
  ));
}
