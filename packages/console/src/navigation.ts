/** The route of the page as a signal, and links that keep the selected prefix. */
import { signal } from '@preact/signals';
import { formatRoute, type Page, parseRoute, type Route } from './route.ts';

export const route = signal<Route>(parseRoute(location.hash));

addEventListener('hashchange', () => {
  route.value = parseRoute(location.hash);
});

export function linkTo(page: Page, subject = ''): string {
  return formatRoute({ page, subject, below: route.value.below });
}

export function setPrefix(below: string): void {
  location.hash = formatRoute({ ...route.value, below });
}
