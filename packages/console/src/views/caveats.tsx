/**
 * Notes about what the console can't see, so that nobody takes a zero or an empty list as proof.
 */
import type { JSX } from 'preact';
import type { SurveyPart } from '../../../holdfast/src/operator/diagnosis/locks.ts';
import { about, namespace } from '../api.ts';
import { describeGaps } from '../parts.tsx';
import { failure, survey } from '../survey.ts';

/** Returns what to show instead of an empty list, or `undefined` if the list is really empty. */
export function explainEmpty(part: SurveyPart): string | undefined {
  if (!survey.value && !failure.value) return 'Loading…';
  if (survey.value && !survey.value.incomplete.includes(part)) return undefined;
  return `Some or all of the ${part} couldn't be read.`;
}

export function UnlistedLocks(): JSX.Element | null {
  const unlisted = survey.value?.unlisted ?? [];
  if (unlisted.length === 0) return null;
  return <p class="notice">Some locks are missing: {describeGaps(unlisted)}</p>;
}

export function UncountedWaiters(): JSX.Element | null {
  if (!survey.value?.database) return null;
  return (
    <p class="faint">
      A <code>holdfast.withLock</code> call may not show up as waiting while it's behind another
      call in the same process.
    </p>
  );
}

export function UnrecordedRejections(): JSX.Element {
  return (
    <p class="faint">
      Rejected writes are only recorded by <code>createHoldfast</code>, and by other guards that
      have the <code>locks</code> option. They don't include plain SQL or job attempts.
      {about.value?.isCommand &&
        !namespace.value &&
        ' If your clients use a namespace, pass it with --namespace to see theirs.'}
    </p>
  );
}

export function MissingSchedules(): JSX.Element | null {
  if (survey.value?.connected.includes('database') !== false) return null;
  return (
    <p class="faint">
      This console isn't connected to a database, so it can't see schedules from{' '}
      <code>holdfast.schedule</code>.
    </p>
  );
}

export function MissingBackend(): JSX.Element {
  return (
    <p class="notice">
      This console can't show locks or rejected writes, because it didn't find a lock backend. If
      you keep your locks in PostgreSQL, the backend is created when you first take a lock, and
      rejected writes aren't recorded until then.
    </p>
  );
}
