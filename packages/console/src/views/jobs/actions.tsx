/** The buttons that retry or cancel one job, or all the failed jobs in a list. */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import { HoldfastError } from '../../../../holdfast/src/model/errors.ts';
import { isPayloadErased, type JobReport } from '../../../../holdfast/src/model/jobs.ts';
import {
  describeVersion,
  ERASES_PAYLOAD,
  ERASES_PAYLOADS,
  isWaitingForKey,
  mayRunOutOfOrder,
  OUT_OF_ORDER,
} from '../../../../holdfast/src/operator/advice.ts';
import { ActionButton, BulkRetryButton, IfAllowed, useAction } from '../../actions.tsx';
import { now } from '../../clock.ts';
import type { Query } from '../../route.ts';

const RUNS_TWICE =
  'This job uses atMostOnce and has already started, so its side effects may happen twice.';
const SKIPS_HANDLER =
  "The job's onFailure handler won't run again, so your application may never learn that the job failed.";

type Start = ReturnType<typeof useAction>[1];

/**
 * The buttons that retry or cancel all failed jobs. They disappear once no failed jobs are left,
 * but the message about the last action stays.
 */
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
        <CancelAll filter={filter} start={start} />
        <output>{outcome}</output>
      </div>
    </IfAllowed>
  );
}

/**
 * The button that cancels all failed jobs. If that would erase any payloads, the server rejects the
 * action, and the button then asks the user to confirm erasing them.
 */
function CancelAll({
  filter,
  start,
}: {
  readonly filter: Query;
  readonly start: Start;
}): JSX.Element {
  const erasesPayloads = useSignal(false);
  const askAgain = (error: unknown): string => {
    if (!HoldfastError.is(error, 'conflict')) throw error;
    erasesPayloads.value = true;
    return 'Nothing was cancelled, because that would permanently erase payloads.';
  };
  const props = { action: 'cancel-failed', start } as const;
  if (erasesPayloads.value)
    return (
      <ActionButton
        {...props}
        label="Cancel all failed and erase their payloads"
        query={{ ...filter, erasePayload: 'true' }}
        warning={ERASES_PAYLOADS}
      />
    );
  return (
    <ActionButton
      {...props}
      label="Cancel all failed"
      query={filter}
      start={(send) => start(() => send().catch(askAgain))}
      warning="These jobs won't finish. To undo this, you'd have to retry them one at a time."
    />
  );
}

export function Repair({ job }: { readonly job: JobReport }): JSX.Element {
  const { name, id, state, attempts } = job;
  const [outcome, start] = useAction();
  const isOpen = state !== 'completed' && state !== 'skipped' && !isPayloadErased(job);
  const hasGivenUp = job.failureHandler === 'pending';
  // Retrying a job that's already due would only send it to the back of the queue.
  const isInLine = isWaitingForKey(job) || (state === 'waiting' && job.dueAtMs! <= now.value);
  const repeats = job.isAtMostOnce && attempts > 0 && state !== 'waiting' && state !== 'delayed';
  return (
    <div class="tools">
      {isOpen && !isInLine && !hasGivenUp && (
        <ActionButton
          // Changing the key closes an open confirmation when the job moves on to another attempt.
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
          // While `onFailure` is being retried, the job alternates between waiting and running.
          // This key stays the same in both states, so that an open confirmation doesn't close.
          key={`cancel ${hasGivenUp ? 'gave-up' : state}`}
          label={hasGivenUp ? 'Cancel and skip onFailure' : 'Cancel the job'}
          action="cancel-job"
          query={{ name, id, force: String(hasGivenUp), erasePayload: String(!job.keepsPayload) }}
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
function warnBeforeCancel(job: JobReport): string {
  const { state, uniqueKey, keepsPayload, failureHandler } = job;
  const hasGivenUp = failureHandler === 'pending';
  const sentences = [
    hasGivenUp && SKIPS_HANDLER,
    !keepsPayload && ERASES_PAYLOAD,
    warnAboutOvertaking(job),
    uniqueKey && state !== 'failed' && 'Another job can then be enqueued with the same unique key.',
    state === 'delayed' &&
      keepsPayload &&
      !hasGivenUp &&
      "If you retry the job later, it's due immediately, not at its original time.",
  ];
  return sentences.filter(Boolean).join(' ');
}

function warnAboutOvertaking({ state, orderingKey, holdsKey }: JobReport): string | undefined {
  if (state === 'in-doubt' && holdsKey)
    return "Later jobs with this ordering key will run, even though this job's effect is still in doubt.";
  if (orderingKey === undefined || state === 'failed') return undefined;
  return 'Later jobs with this ordering key will run without waiting for this one.';
}
