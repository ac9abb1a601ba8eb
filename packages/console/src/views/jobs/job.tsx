/** The page for one job: what it needs from you, what happened to it, and its data. */
import type { JSX } from 'preact';
import { useRef } from 'preact/hooks';
import type { JobHistory } from '../../../../holdfast/src/model/job-browser.ts';
import type { JobDetails, JobId } from '../../../../holdfast/src/model/jobs.ts';
import {
  adviseOnJob,
  describeState,
  describeWaiting,
} from '../../../../holdfast/src/operator/advice.ts';
import { IfAllowed } from '../../actions.tsx';
import { actionCount, read } from '../../api.ts';
import { linkTo, linkToItems, linkToOrderingKey } from '../../navigation.ts';
import { type Column, Moment, State } from '../../parts.tsx';
import { FAST_POLL_MS, usePolling } from '../../polling.ts';
import { DetailHeading } from '../headings.tsx';
import { Facts, HiddenData, jsonCell, ReadError } from '../records.tsx';
import { needsDecision, Resolution } from '../resolution.tsx';
import { Repair } from './actions.tsx';
import { Story } from './story.tsx';
import { formatAttempt } from './table.tsx';

const FACTS: readonly Column<JobHistory>[] = [
  { title: 'Type', cell: ({ name }) => <a href={linkTo('jobs', '', { name })}>{name}</a> },
  { title: 'Attempts', cell: ({ attempts }) => attempts },
  { title: 'Duration', cell: formatAttempt },
  { title: 'Worker', cell: ({ holder }) => holder },
  {
    title: 'Ordering key',
    cell: ({ name, orderingKey, holdsKey }) =>
      orderingKey && (
        <>
          <a href={linkToOrderingKey(name, orderingKey)}>{orderingKey}</a>
          {holdsKey && ' (held by this job)'}
        </>
      ),
  },
  {
    title: 'Waiting for the key',
    cell: ({ waitingForKey }) => (waitingForKey ? describeWaiting(waitingForKey) : undefined),
  },
  {
    title: 'Child jobs',
    cell: (job) => (job.hasChildren ? <a href={linkToItems(job)}>View them</a> : undefined),
  },
  {
    title: 'Expires',
    cell: ({ expiresAtMs }) =>
      expiresAtMs === undefined ? undefined : <Moment ms={expiresAtMs} />,
  },
];
const DATA: readonly Column<JobDetails>[] = [
  { title: 'Error', cell: ({ errorDetail }) => errorDetail && <pre>{errorDetail}</pre> },
  {
    title: 'Payload',
    cell: ({ state, payload }) =>
      state === 'completed' ? (
        <span class="faint">Deleted when the job completed</span>
      ) : (
        jsonCell(payload)
      ),
  },
  { title: 'Checkpoint', cell: ({ checkpoint }) => jsonCell(checkpoint) },
  { title: 'Result', cell: ({ result }) => jsonCell(result) },
];

export function JobPage({ name, id }: JobId): JSX.Element {
  const polled = usePolling(
    (stop) => read('job', { name, id }, stop),
    [actionCount.value],
    FAST_POLL_MS,
  );
  const { answer: job } = polled;
  return (
    <>
      <DetailHeading list="jobs">
        {id} {job && <State of={describeState(job)} />}
      </DetailHeading>
      <ReadError of={polled} />
      {job && (
        <div class="columns">
          <div class="stack">
            <NextStep job={job} />
            <Story job={job} />
          </div>
          <section class="card">
            <h2>Details</h2>
            <Facts row={job} columns={FACTS} />
            <IfAllowed hidesData>
              <Repair job={job} />
              <HiddenData
                key={`${job.state} ${job.attempts}`}
                label={job.error ? 'payload and full error' : 'payload and result'}
                read={() => read('job-data', { name, id })}
                columns={DATA}
              />
            </IfAllowed>
          </section>
        </div>
      )}
    </>
  );
}

/** An effect's card stays on the page after you resolve it, so that you can read the outcome. */
function NextStep({ job }: { readonly job: JobHistory }): JSX.Element {
  const shownIds = useRef(new Set<string>()).current;
  const undecided = job.effects.filter(needsDecision);
  for (const { id } of undecided) shownIds.add(id);
  // If an effect stopped the job, its card already says what to do.
  const advice = undecided.some(({ id }) => id === job.effect) ? undefined : adviseOnJob(job);
  return (
    <>
      {advice && <p class="notice">{advice}</p>}
      {job.effects
        .filter(({ id }) => shownIds.has(id))
        .map((effect) => (
          <Resolution key={effect.id} effect={effect} />
        ))}
    </>
  );
}
