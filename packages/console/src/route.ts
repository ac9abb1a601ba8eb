/**
 * Parses and formats routes in the URL fragment, such as `#/queue/orders%2F42`. A
 * route contains everything that selects a view, so links can be shared.
 */
import { decodeComponent } from '../../holdfast/src/base/url.ts';

const PAGES = [
  'overview',
  'locks',
  'queue',
  'distributions',
  'schedules',
  'jobs',
  'effects',
  'rejections',
] as const;
export type Page = (typeof PAGES)[number];

export type Query = Readonly<Record<string, string>>;

export interface Route {
  readonly page: Page;
  /** What the page is about, such as a lock's name or a job's ID. It's empty for lists. */
  readonly subject: string;
  /** Any other parameters of the view, such as a list's filters. */
  readonly query?: Query | undefined;
}

export function parseRoute(hash: string): Route {
  const [path = '', search = ''] = hash.replace(/^#\/?/, '').split('?', 2);
  const [name = '', subject = ''] = path.split('/', 2);
  const page = PAGES.find((known) => known === name) ?? 'overview';
  const query = Object.fromEntries(new URLSearchParams(search));
  return {
    page,
    subject: decodeComponent(subject),
    query: Object.keys(query).length > 0 ? query : undefined,
  };
}

export function formatRoute({ page, subject, query = {} }: Route): string {
  const path = subject === '' ? page : `${page}/${encodeURIComponent(subject)}`;
  const fields = Object.entries(query).filter(([, value]) => value !== '');
  return fields.length === 0 ? `#/${path}` : `#/${path}?${new URLSearchParams(fields)}`;
}
