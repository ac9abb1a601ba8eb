/** The page for one job: what it needs from you, what happened to it, and its data. */
import type { JSX } from 'preact';
import { useRef } from 'preact/hooks';
import type { JobHistory } from '../../../../holdfast/src/model/job-browser.ts';
import { isPayloadErased, type JobId } from '../../../../holdfast/src/model/jobs.ts';
import {
  adviseOnJob,
  describeState,
  describeWaiting,
  warnAboutHandler,
} from '../../../../holdfast/src/operator/advice.ts';
import { IfAllowed } from '../../actions.tsx';
import { actionCount, read } from '../../api.ts';
import { linkTo, linkToItems, linkToOrderingKey } from '../../navigation.ts';
import { type Column, Moment, State } from '../../parts.tsx';
import { FAST_POLL_MS, usePolling } from '../../polling.ts';
import { DetailHeading } from '../headings.tsx';
import { Facts, ReadError } from '../records.tsx';
import { needsDecision, Resolution } from '../resolution.tsx';
import { Repair } from './actions.tsx';
import { HiddenJobData } from './data.tsx';
import { progressCell } from './progress.tsx';
import { Story } from './story.tsx';
import { formatAttempt } from './table.tsx';

const FACTS: readonly Column<JobHistory>[] = [
  { title: 'Type', cell: ({ name }) => <a href={linkTo('jobs', '', { name })}>{name}</a> },
  { title: 'Progress', cell: progressCell },
  { title: 'Attempts', cell: ({ attempts }) => attempts },
  { title: 'Duration', cell: formatAttempt },
  {
    title: 'Worker',
    cell: ({ recentAttempts, holder }) => recentAttempts.at(-1)?.holder ?? holder,
  },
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
  { title: 'Unique key', cell: ({ uniqueKey }) => uniqueKey },
  { title: 'Payload', cell: describePayload },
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

function describePayload(job: JobHistory): string | undefined {
  if (job.keepsPayload) return undefined;
  return isPayloadErased(job) ? 'Erased' : 'Will be erased if the job completes or is cancelled';
}

export function JobPage({ name, id }: JobId): JSX.Element {
  const polled = usePolling(
    (stop) => read('job', { name, id }, stop),
    [actionCount.value],
    FAST_POLL_MS,
  );
  const { response: job } = polled;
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
              <HiddenJobData job={job} />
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
  // If an effect stopped the job or is stalling it, its card already says what to do.
  const isExplained = undecided.some(
    ({ id }) => id === job.effect || (describeState(job) === 'stalled' && job.state === 'waiting'),
  );
  const advice = isExplained ? undefined : adviseOnJob(job);
  const warning = warnAboutHandler(job);
  return (
    <>
      {warning && <p class="notice alarming">{warning}</p>}
      {advice && <p class="notice">{advice}</p>}
      {job.effects
        .filter(({ id }) => shownIds.has(id))
        .map((effect) => (
          <Resolution key={effect.id} effect={effect} />
        ))}
    </>
  );
}
