/** The headings and tabs at the top of a page. */
import type { ComponentChildren, JSX } from 'preact';
import { linkTo } from '../navigation.ts';
import { currentPage, PAGE_INFO } from '../pages.ts';
import type { Page } from '../route.ts';

/** The heading of a page about one thing, with a link back to the list it came from. */
export function DetailHeading(props: {
  readonly list: Page;
  readonly children: ComponentChildren;
}): JSX.Element {
  return (
    <div class="detail-heading">
      <a class="faint" href={linkTo(props.list)}>
        ← All {PAGE_INFO[props.list].title.toLowerCase()}
      </a>
      <h1>{props.children}</h1>
    </div>
  );
}

const LOCK_TABS = [
  ['locks', 'All locks'],
  ['distributions', 'Distributions'],
] as const;

/** The heading of the pages under Locks, with a tab for each. */
export function LocksHeading(): JSX.Element {
  const { title } = PAGE_INFO.locks;
  return (
    <>
      <h1>{title}</h1>
      <nav class="tabs" aria-label={title}>
        {LOCK_TABS.map(([page, label]) => (
          <a
            key={page}
            href={linkTo(page)}
            aria-current={page === currentPage.value ? 'page' : undefined}
          >
            {label}
          </a>
        ))}
      </nav>
    </>
  );
}
