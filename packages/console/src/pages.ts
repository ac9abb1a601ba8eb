/** Decides which pages are available for the connected stores, and where they go in the menu. */
import { computed } from '@preact/signals';
import { about } from './api.ts';
import { route } from './navigation.ts';
import type { Page } from './route.ts';
import { failure, survey } from './survey.ts';

interface PageInfo {
  readonly title: string;
  readonly needs?: 'backend' | 'database';
  /** The menu item that this page belongs to, if it isn't one itself. */
  readonly under?: Page;
}

export const PAGE_INFO: Readonly<Record<Page, PageInfo>> = {
  overview: { title: 'Overview' },
  jobs: { title: 'Jobs', needs: 'database' },
  effects: { title: 'Effects', needs: 'database' },
  schedules: { title: 'Schedules' },
  locks: { title: 'Locks', needs: 'backend' },
  queue: { title: 'Lock', needs: 'backend', under: 'locks' },
  distributions: { title: 'Distributions', needs: 'backend', under: 'locks' },
  rejections: { title: 'Rejected writes', needs: 'backend' },
};

/**
 * Checks whether the console is connected to the store that a page needs. Returns `undefined` until
 * the first request has finished.
 */
function applies(page: Page): boolean | undefined {
  const { needs } = PAGE_INFO[page];
  if (!needs) return true;
  if (!about.value) return undefined;
  // If nothing can be read, each page explains the error itself.
  return survey.value?.connected.includes(needs) ?? (failure.value ? true : undefined);
}

/** The page to show. If the URL names a page that isn't available, this is the overview. */
export const currentPage = computed(
  (): Page => (applies(route.value.page) === false ? 'overview' : route.value.page),
);
export const currentItem = computed(() => PAGE_INFO[currentPage.value].under ?? currentPage.value);

export function listMenuItems(): Page[] {
  return (Object.keys(PAGE_INFO) as Page[]).filter(
    (page) => !PAGE_INFO[page].under && (applies(page) || page === currentItem.value),
  );
}
