/** The headings and tabs at the top of a page. */
import type { ComponentChildren, JSX } from 'preact';
import { linkTo } from '../navigation.ts';
import { currentItem, currentPage, PAGE_INFO } from '../pages.ts';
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

const SECTION_TABS: Partial<Record<Page, Partial<Record<Page, string>>>> = {
  locks: { locks: 'All locks', distributions: 'Distributions' },
  server: { server: 'Status', leases: 'Leases', keys: 'Keys', changes: 'Changes' },
};

/** The heading of a menu item that has several pages, with a tab for each. */
export function SectionHeading(): JSX.Element {
  const { title } = PAGE_INFO[currentItem.value];
  return (
    <>
      <h1>{title}</h1>
      <nav class="tabs" aria-label={title}>
        {Object.entries(SECTION_TABS[currentItem.value] ?? {}).map(([page, label]) => (
          <a
            key={page}
            href={linkTo(page as Page)}
            aria-current={page === currentPage.value ? 'page' : undefined}
          >
            {label}
          </a>
        ))}
      </nav>
    </>
  );
}
