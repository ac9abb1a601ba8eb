/** A tab for each job state, with its count. */
import type { JSX } from 'preact';
import { JOB_COUNT_MAX } from '../../../../holdfast/src/model/job-browser.ts';
import type { JobCounts, JobState } from '../../../../holdfast/src/model/jobs.ts';
import { linkTo } from '../../navigation.ts';
import { labelState } from '../../parts.tsx';
import type { Query } from '../../route.ts';
import { survey } from '../../survey.ts';

const TABS: readonly JobState[] = [
  'running',
  'waiting',
  'delayed',
  'in-doubt',
  'failed',
  'completed',
  'cancelled',
  'skipped',
];

/** These tabs only appear once they have a job. */
const RARE: readonly JobState[] = ['cancelled', 'skipped'];

export function StateTabs(props: {
  readonly filter: Query;
  readonly selected: string;
  readonly counts: JobCounts | undefined;
}): JSX.Element {
  const { filter, selected, counts } = props;
  const linkProps = (state: string) =>
    ({
      href: linkTo('jobs', '', { ...filter, state }),
      'aria-current': state === selected ? 'page' : undefined,
    }) as const;
  return (
    <nav class="tabs" aria-label="Job states">
      <a {...linkProps('')}>All</a>
      {TABS.map((state) => {
        const count = counts?.[state] ?? 0;
        if (count === 0 && state !== selected && RARE.includes(state)) return null;
        const isAlarming = count > 0 && (state === 'failed' || state === 'in-doubt');
        return (
          <a key={state} {...linkProps(state)}>
            {labelState(state)}{' '}
            {counts && (
              <span class={isAlarming ? 'count alarming' : 'count'}>
                {count < JOB_COUNT_MAX ? count.toLocaleString() : formatCapped(state, filter)}
              </span>
            )}
          </a>
        );
      })}
    </nav>
  );
}

/**
 * Formats a count that hit its limit. For unfinished jobs, we can often show the survey's count
 * instead, which is exact but updated less often.
 */
function formatCapped(state: JobState, { name, orderingKey, parentName }: Query): string {
  const exact = (survey.value?.database?.names ?? [])
    .filter((type) => !orderingKey && !parentName && type.name === (name || type.name))
    .reduce((sum, { counts }) => sum + (counts[state] ?? 0), 0);
  return exact >= JOB_COUNT_MAX ? exact.toLocaleString() : `${JOB_COUNT_MAX.toLocaleString()}+`;
}
