/** Exposes the current route as a signal, and builds links to pages. */
import { signal } from '@preact/signals';
import type { JobId } from '../../holdfast/src/model/jobs.ts';
import { formatRoute, type Page, parseRoute, type Query, type Route } from './route.ts';

export const route = signal<Route>(parseRoute(location.hash));

addEventListener('hashchange', () => {
  route.value = parseRoute(location.hash);
});

export function linkTo(page: Page, subject = '', query?: Query): string {
  return formatRoute({ page, subject, query });
}

export function linkToJob({ name, id }: JobId): string {
  return linkTo('jobs', id, { name });
}

export function linkToOrderingKey(name: string, orderingKey: string): string {
  return linkTo('jobs', '', { name, orderingKey });
}

/** Links to the list of jobs that were enqueued by a job or a scheduled run. */
export function linkToItems({ name, id }: JobId): string {
  return linkTo('jobs', '', { parentName: name, parentId: id });
}
