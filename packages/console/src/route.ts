/**
 * Routes in the fragment of the address: `#/queue/orders%2F42?below=orders%2F`. They hold all that
 * selects a view, so that a link to it can be shared.
 */
import { decodeComponent } from '../../holdfast/src/base/url.ts';

const PAGES = [
  'overview',
  'locks',
  'queue',
  'schedules',
  'jobs',
  'effects',
  'refusals',
  'leases',
  'keys',
  'changes',
  'server',
] as const;
export type Page = (typeof PAGES)[number];

export interface Route {
  readonly page: Page;
  /** The name of a queue, a key or a lease id; empty for lists. */
  readonly subject: string;
  /** The namespace, which only the users of a server can choose. */
  readonly below: string;
}

export function parseRoute(hash: string): Route {
  const [path = '', query = ''] = hash.replace(/^#\/?/, '').split('?', 2);
  const [name = '', subject = ''] = path.split('/', 2);
  const page = PAGES.find((known) => known === name) ?? 'overview';
  return {
    page,
    subject: decodeComponent(subject),
    below: new URLSearchParams(query).get('below') ?? '',
  };
}

export function formatRoute({ page, subject, below }: Route): string {
  const path = subject === '' ? page : `${page}/${encodeURIComponent(subject)}`;
  return below === '' ? `#/${path}` : `#/${path}?${new URLSearchParams({ below })}`;
}
