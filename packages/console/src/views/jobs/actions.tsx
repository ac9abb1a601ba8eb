/** The buttons that retry or cancel one job, or all the failed jobs in a list. */
import type { JSX } from 'preact';
import type { JobReport } from '../../../../holdfast/src/model/jobs.ts';
import {
  describeVersion,
  isWaitingForKey,
  mayRunOutOfOrder,
  OUT_OF_ORDER,
} from '../../../../holdfast/src/operator/advice.ts';
import { ActionButton, BulkRetryButton, IfAllowed, useAction } from '../../actions.tsx';
import { now } from '../../clock.ts';
import type { Query } from '../../route.ts';

const RUNS_TWICE =
  'This job uses atMostOnce and has already started, so its side effects may happen twice.';

/** The outcome stays visible after the last failed job is gone, and the buttons with it. */
export function RepairAll(props: {
  readonly filter: Query;
  readonly isOffered: boolean;
}): JSX.Element | null {
  const { filter, isOffered } = props;
  const [outcome, start] = useAction();
  if (!isOffered) return outcome ? <output>{outcome}</output> : null;
  return (
    <IfAllowed hidesData>
      <div class="tools">
        <BulkRetryButton
          key={JSON.stringify(filter)}
          label="Retry all failed"
          action="retry-failed"
          query={filter}
          start={start}
        />
        <ActionButton
          label="Cancel all failed"
          action="cancel-failed"
          query={filter}
          start={start}
          warning="These jobs won't finish. To undo this, you'd have to retry them one at a time."
        />
        <output>{outcome}</output>
      </div>
    </IfAllowed>
  );
}

export function Repair({ job }: { readonly job: JobReport }): JSX.Element {
  const { name, id, state, attempts } = job;
  const [outcome, start] = useAction();
  const isOpen = state !== 'completed' && state !== 'skipped';
  // Retrying a job that's already due would only send it to the back of the queue.
  const isInLine = isWaitingForKey(job) || (state === 'waiting' && job.dueAtMs! <= now.value);
  const repeats = job.isAtMostOnce && attempts > 0 && state !== 'waiting' && state !== 'delayed';
  return (
    <div class="tools">
      {isOpen && !isInLine && (
        <ActionButton
          // A confirmation for one attempt must not stay open for the next one.
          key={describeVersion(job)}
          label={labelRetry(job)}
          action={state === 'running' ? 'restart-job' : 'retry-job'}
          query={{
            name,
            id,
            force: String(repeats),
            includeOrdered: String(mayRunOutOfOrder(job)),
            seen: describeVersion(job),
          }}
          warning={[repeats && RUNS_TWICE, warnBeforeRetry(job)].filter(Boolean).join(' ')}
          start={start}
        />
      )}
      {isOpen && state !== 'cancelled' && (
        <ActionButton
          key={`cancel ${state}`}
          label="Cancel the job"
          action="cancel-job"
          query={{ name, id }}
          warning={warnBeforeCancel(job)}
          start={start}
        />
      )}
      <output>{outcome}</output>
    </div>
  );
}

function labelRetry({ state }: JobReport): string {
  if (state === 'running') return 'Restart from the checkpoint';
  return state === 'delayed' ? 'Run now' : 'Retry now';
}

function warnBeforeRetry(job: JobReport): string | undefined {
  const { state, orderingKey, holdsKey } = job;
  if (mayRunOutOfOrder(job)) return OUT_OF_ORDER;
  if (state !== 'delayed') return undefined;
  const turn =
    orderingKey === undefined || holdsKey ? '' : ' The job still has to wait for its ordering key.';
  return `This skips the rest of the job's delay, and you can't undo it.${turn}`;
}

/** A cancellation only needs a confirmation if a retry can't fully undo it. */
function warnBeforeCancel({ state, orderingKey, holdsKey }: JobReport): string | undefined {
  if (state === 'in-doubt' && holdsKey)
    return "Later jobs with this ordering key will run, even though this job's effect is still in doubt.";
  const overtaking =
    orderingKey && state !== 'failed'
      ? 'Later jobs with this ordering key will run without waiting for this one. '
      : '';
  const delay =
    state === 'delayed'
      ? "If you retry the job later, it's due immediately, not at its original time."
      : '';
  return (overtaking + delay).trim() || undefined;
}
