/** The search box, which finds jobs of any type by ID or ordering key, and its results. */
import type { JSX } from 'preact';
import type { JobMatches } from '../../../../holdfast/src/model/job-browser.ts';
import { actionCount, read } from '../../api.ts';
import { linkTo, linkToOrderingKey } from '../../navigation.ts';
import { usePolling } from '../../polling.ts';
import { JobTable } from './table.tsx';

export function SearchBox({ text }: { readonly text: string }): JSX.Element {
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const search = String(new FormData(event.target as HTMLFormElement).get('search')).trim();
    location.hash = linkTo('jobs', '', { search });
  };
  return (
    <form class="job-search" onSubmit={submit}>
      <input
        type="search"
        name="search"
        aria-label="Job ID or ordering key"
        placeholder="Job ID or ordering key"
        defaultValue={text}
      />
      <button type="submit">Search</button>
    </form>
  );
}

export function SearchResults({ text }: { readonly text: string }): JSX.Element {
  const { response, error } = usePolling(
    (stop) => read('job-search', { search: text }, stop),
    [actionCount.value],
  );
  return (
    <>
      <div class="page-heading">
        <h1>Jobs</h1>
        <SearchBox text={text} />
      </div>
      <p class="links">
        {response && <span>{describeMatches(response, text)}</span>}{' '}
        <a href={linkTo('jobs')}>Clear the search</a>
      </p>
      {response?.typesWithKey.map((name) => (
        <p key={name} class="links">
          <a href={linkToOrderingKey(name, text)}>
            Browse the {name} jobs with this ordering key by state
          </a>
        </p>
      ))}
      <JobTable
        polled={{ response: response && { items: response.items, next: undefined }, error }}
        empty="No jobs found. To find an older job, enter its whole ID or ordering key. Finished jobs are deleted after their retention period."
      />
    </>
  );
}

function describeMatches({ items, isExact, hasMore }: JobMatches, text: string): string {
  if (items.length === 0) return `Nothing matches "${text}".`;
  const limit = hasMore ? ` Only the first ${items.length} are shown.` : '';
  return isExact
    ? `Jobs with the ID or ordering key "${text}".${limit}`
    : `There's no exact match, so these are recent jobs whose ID or ordering key contains "${text}".${limit}`;
}
