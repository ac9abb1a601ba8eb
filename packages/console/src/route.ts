/**
 * Parses and formats routes in the URL fragment, such as `#/queue/orders%2F42?below=orders%2F`. A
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
  'leases',
  'keys',
  'changes',
  'server',
] as const;
export type Page = (typeof PAGES)[number];

export type Query = Readonly<Record<string, string>>;

export interface Route {
  readonly page: Page;
  /** The name of a queue, a key or a lease id; empty for lists. */
  readonly subject: string;
  /** The namespace, which only the users of a server can choose. */
  readonly below: string;
  /** What else selects the view, such as the filters of a list. */
  readonly query?: Query | undefined;
}

export function parseRoute(hash: string): Route {
  const [path = '', search = ''] = hash.replace(/^#\/?/, '').split('?', 2);
  const [name = '', subject = ''] = path.split('/', 2);
  const page = PAGES.find((known) => known === name) ?? 'overview';
  const { below = '', ...query } = Object.fromEntries(new URLSearchParams(search));
  return {
    page,
    subject: decodeComponent(subject),
    below,
    query: Object.keys(query).length > 0 ? query : undefined,
  };
}

export function formatRoute({ page, subject, below, query }: Route): string {
  const path = subject === '' ? page : `${page}/${encodeURIComponent(subject)}`;
  const fields = Object.entries({ ...query, below }).filter(([, value]) => value !== '');
  return fields.length === 0 ? `#/${path}` : `#/${path}?${new URLSearchParams(fields)}`;
}
