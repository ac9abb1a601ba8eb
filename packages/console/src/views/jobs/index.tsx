/** The jobs page: search, the activity chart, and a tab for each state. */
import type { JSX } from 'preact';
import { countNoun } from '../../../../holdfast/src/operator/advice.ts';
import { actionCount, read } from '../../api.ts';
import { linkTo, linkToJob, route } from '../../navigation.ts';
import { FAST_POLL_MS, usePolling } from '../../polling.ts';
import type { Query } from '../../route.ts';
import { survey } from '../../survey.ts';
import { RepairAll } from './actions.tsx';
import { ActivityChart, useActivity } from './chart.tsx';
import { JobPage } from './job.tsx';
import { SearchBox, SearchResults } from './search.tsx';
import { JobTable } from './table.tsx';
import { StateTabs } from './tabs.tsx';

export function Jobs(): JSX.Element {
  const { subject, query = {} } = route.value;
  const { name = '', orderingKey = '', parentName = '', parentId = '' } = query;
  if (subject !== '' && name !== '') return <JobPage key={name} name={name} id={subject} />;
  // IDs and ordering keys are only unique within a job type. If the route doesn't name a type,
  // search all of them.
  const search = query.search || subject || (name === '' && orderingKey);
  if (search) return <SearchResults key={search} text={search} />;
  const filter = { name, orderingKey, parentName, parentId };
  const View = orderingKey || parentName ? RelatedJobs : AllJobs;
  return <View key={JSON.stringify(filter)} filter={filter} />;
}

interface FilterProps {
  readonly filter: Readonly<Record<'name' | 'orderingKey' | 'parentName' | 'parentId', string>>;
}

function AllJobs({ filter }: FilterProps): JSX.Element {
  const activity = useActivity(filter.name);
  const summary = survey.value?.database?.names.find(({ name }) => name === filter.name);
  return (
    <>
      <div class="page-heading">
        <h1>Jobs {summary && <small>{countNoun(summary.workers, 'worker')}</small>}</h1>
        <TypeSelect selected={filter.name} types={activity.response?.types ?? []} />
        <SearchBox text="" />
      </div>
      <ActivityChart activity={activity} />
      <TabbedJobs filter={filter} />
    </>
  );
}

function TypeSelect(props: {
  readonly selected: string;
  readonly types: readonly string[];
}): JSX.Element {
  const { state = '' } = route.value.query ?? {};
  return (
    <select
      aria-label="Job type"
      value={props.selected}
      onChange={({ currentTarget }) => {
        location.hash = linkTo('jobs', '', { name: currentTarget.value, state });
      }}
    >
      {[...new Set(['', ...props.types, props.selected])].map((name) => (
        <option key={name} value={name}>
          {name || 'All job types'}
        </option>
      ))}
    </select>
  );
}

/** The jobs that share an ordering key, or that one job enqueued. */
function RelatedJobs({ filter }: FilterProps): JSX.Element {
  const { name, orderingKey, parentName, parentId } = filter;
  return (
    <>
      <div class="page-heading">
        <h1>Jobs</h1>
        <SearchBox text="" />
      </div>
      <p class="links">
        {orderingKey ? (
          <>
            These <b>{name}</b> jobs share the ordering key <b>{orderingKey}</b>, so they run one at
            a time.
          </>
        ) : (
          <>
            These jobs were enqueued by{' '}
            <a href={linkToJob({ name: parentName, id: parentId })}>{parentId}</a> ({parentName}).
          </>
        )}{' '}
        <a href={linkTo('jobs')}>Clear the filter</a>
      </p>
      <TabbedJobs filter={filter} />
    </>
  );
}

function TabbedJobs({ filter }: FilterProps): JSX.Element {
  const { state = '', after = '' } = route.value.query ?? {};
  const counts = usePolling(
    (stop) => read('job-counts', filter, stop),
    [actionCount.value],
    FAST_POLL_MS,
  ).response;
  const hasFailed = Boolean(counts?.failed);
  return (
    <>
      <StateTabs filter={filter} selected={state} counts={counts} />
      {/* These buttons ignore the ordering key, so they would change jobs that the list doesn't show. */}
      {(filter.name || filter.parentName) && !filter.orderingKey && (
        <RepairAll filter={filter} isOffered={hasFailed && (state === '' || state === 'failed')} />
      )}
      {hasFailed && state === 'failed' && !filter.name && !filter.parentName && (
        <p class="faint">To retry or cancel failed jobs in bulk, choose a job type first.</p>
      )}
      <JobList key={`${state} ${after}`} query={{ ...filter, state, after }} />
    </>
  );
}

function JobList({ query }: { readonly query: Query }): JSX.Element {
  const polled = usePolling((stop) => read('jobs', query, stop), [actionCount.value], FAST_POLL_MS);
  const empty = Object.values(query).some(Boolean)
    ? `There are no ${query.state || 'matching'} jobs.`
    : 'There are no jobs yet. Define a job type with holdfast.defineJob(…), and enqueue one.';
  return <JobTable polled={polled} empty={empty} />;
}
