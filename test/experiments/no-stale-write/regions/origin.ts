/** The CDN's origin: one store, plus a replica in each region that can lag by one change. */
import { createServer } from 'node:http';
import { listen } from '#support/listening.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { UNCHECKED } from './pages.ts';

export interface Replica {
  readonly url: string;
  /** How many changes this replica lags behind the store. */
  behind: number;
}

/**
 * Starts the replicas. To make versions easy to compare, a page's content is just the token that it
 * was written with.
 */
export async function startReplicas(context: Context, size: number): Promise<readonly Replica[]> {
  const pages = new Map<string, string[]>();
  const start = async (): Promise<Replica> => {
    const server = createServer((request, response) => {
      const versions = pages.get(request.url!.replace(UNCHECKED, '')) ?? [];
      if (request.method === 'PUT') {
        const version = String(request.headers['holdfast-token']);
        const isNewer = Number(version) > Number(versions.at(-1) ?? 0);
        if (isNewer) pages.set(request.url!, [...versions, version]);
        response.writeHead(isNewer ? 204 : 409).end();
        return;
      }
      const version = versions.at(-1 - replica.behind);
      if (version === undefined) response.writeHead(404, { 'cache-control': 'no-store' }).end();
      else {
        response.setHeader('cache-control', 'max-age=3600');
        response.setHeader('holdfast-token', version).end(version);
      }
    });
    const replica: Replica = { url: await listen(context, server), behind: 0 };
    return replica;
  };
  return await Promise.all(Array.from({ length: size }, start));
}
