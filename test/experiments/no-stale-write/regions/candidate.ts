/**
 * A candidate for one region's purge leader. The leader runs the region's cache agent, applies
 * local editors' changes, and purges the changed pages in every region.
 *
 * Each page has a copy under `/unchecked/`, with no version checks on its purges or content.
 */

import { subscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { setTimeout as pause } from 'node:timers/promises';
import { CONFIRMED_HEADER } from '../../../../packages/holdfast/src/guard/cache/agent.ts';
import {
  type CacheRegion,
  type CacheTarget,
  guardCache,
  nginxCache,
  openPurgeOutbox,
  type PurgeOutbox,
  varnishCache,
} from '../../../../packages/holdfast/src/guard/cache/index.ts';
import type { NginxCacheOptions } from '../../../../packages/holdfast/src/guard/cache/targets.ts';
import {
  connect,
  HoldfastError,
  type Leadership,
  type LockClient,
} from '../../../../packages/holdfast/src/index.ts';
import { UNCHECKED } from './pages.ts';

/** The program's options, which are passed as one JSON argument. */
export interface CandidateOptions {
  readonly region: string;
  /** The region's own backend, which elects its purge leader. */
  readonly backendUrl: string;
  /** The backend that all regions share. Its tokens serve as the pages' version numbers. */
  readonly globalBackendUrl: string;
  readonly ttlMs: number;
  readonly origin: string;
  readonly nginx: NginxCacheOptions;
  readonly varnish: string;
  /** The cache agent's ports. Only the current leader listens on them. */
  readonly backendPort: number;
  readonly controlPort: number;
  /** The directory for the agent's high-water marks. The region's candidates share it. */
  readonly marks: string;
  /** The directory for unconfirmed purges. The region's candidates share it. */
  readonly purges: string;
  readonly regions: readonly CacheRegion[];
}

export type Order =
  | { readonly type: 'change'; readonly page: string }
  | {
      readonly type: 'purge';
      readonly pages: readonly string[];
      readonly grant: string;
      readonly withinMs: number;
    }
  | { readonly type: 'report' };

export type Message =
  | { readonly type: 'ready' | 'leading' }
  | { readonly type: 'changed'; readonly token: number; readonly grant: string }
  /** `unconfirmed` has the URLs of the caches that didn't confirm the first page's purge. */
  | { readonly type: 'purged'; readonly unconfirmed: readonly string[] }
  /** How many requests this process has handled so far, and its CPU time. */
  | { readonly type: 'report'; readonly requests: number; readonly processorMs: number };

const tell = (message: Message): void => void process.send?.(message);

let requests = 0;
const count = (): void => void requests++;
subscribe('undici:request:create', count);
subscribe('http.client.request.start', count);

async function run(options: CandidateOptions): Promise<void> {
  const { region: holder, ttlMs, backendUrl, globalBackendUrl } = options;
  const own = { holder, waitTimeout: '1m', log: () => {} } as const;
  const locks = await connect(backendUrl, { ...own, ttl: ttlMs });
  const outbox = await openPurgeOutbox(options.purges, options.regions);
  let global: Promise<LockClient> | undefined;
  process.on('message', async (order: Order) => {
    if (order.type === 'change') {
      global ??= connect(globalBackendUrl, { ...own, ttl: '10s' });
      tell(await change(await global, options.origin, order.page));
    } else if (order.type === 'purge') tell(await purge(outbox, order));
    else {
      const { user, system } = process.cpuUsage();
      tell({ type: 'report', requests, processorMs: (user + system) / 1_000 });
    }
  });
  process.once('disconnect', () => process.exit());
  tell({ type: 'ready' });
  await locks.election('purges').lead(async (leadership) => {
    // Retry any purges that the previous leader didn't get confirmed before it failed.
    void outbox.retry();
    await runAgent(leadership, options);
  });
}

/**
 * Changes a page under its lock. It retries if the lock is lost, which can happen during a slow
 * failover of the global backend.
 */
async function change(locks: LockClient, origin: string, page: string): Promise<Message> {
  for (;;) {
    try {
      return await locks.withLock(`edit${page}`, async (grant) => {
        const headers = { 'holdfast-token': String(grant.token) };
        await (await fetch(origin + page, { method: 'PUT', headers })).text();
        return { type: 'changed', token: grant.token, grant: String(grant) };
      });
    } catch (error) {
      if (!HoldfastError.is(error, 'lock-lost')) throw error;
    }
  }
}

async function purge(
  outbox: PurgeOutbox,
  { pages, grant, withinMs }: Order & { readonly type: 'purge' },
): Promise<Message> {
  const [unconfirmed = []] = await Promise.all(
    pages.map((page) => outbox.purge(grant, page, { waitTimeout: withinMs })),
  );
  return { type: 'purged', unconfirmed: unconfirmed.map(({ cache }) => cache) };
}

async function runAgent(leadership: Leadership, options: CandidateOptions): Promise<void> {
  const { origin, marks, backendPort, controlPort } = options;
  const caches = [nginxCache(options.nginx), varnishCache(options.varnish)];
  const agent = await guardCache(origin, {
    marks,
    lock: 'edit/{name}',
    caches,
    purgeTimeout: '1s',
  });
  const isUnchecked = ({ url }: IncomingMessage): boolean => url!.startsWith(UNCHECKED);
  const backend = createServer((request, response) => {
    count();
    if (isUnchecked(request)) void forward(origin, request, response);
    else void agent.serve(request, response);
  });
  const control = createServer((request, response) => {
    if (isUnchecked(request)) void purgeUnchecked(caches, request, response);
    else void agent.control(request, response);
  });
  await listen(backend, backendPort);
  await listen(control, controlPort);
  tell({ type: 'leading' });
  if (!leadership.signal.aborted) await once(leadership.signal, 'abort');
  for (const server of [backend, control]) {
    server.close();
    server.closeAllConnections();
  }
  await agent.close();
}

/** Retries until the port is free, because the previous leader may still have it for a moment. */
async function listen(server: Server, port: number): Promise<void> {
  for (;;) {
    server.listen(port, '127.0.0.1');
    try {
      await once(server, 'listening');
      return;
    } catch {
      await pause(20);
    }
  }
}

async function forward(
  origin: string,
  { url }: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  try {
    const upstream = await fetch(origin + url);
    const body = await upstream.text();
    response.writeHead(upstream.status, {
      'holdfast-token': upstream.headers.get('holdfast-token') ?? '',
      'cache-control': upstream.headers.get('cache-control') ?? 'no-store',
    });
    response.end(body);
  } catch {
    response.destroy();
  }
}

async function purgeUnchecked(
  caches: readonly CacheTarget[],
  { url }: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const purges = await Promise.allSettled(caches.map((cache) => cache.purge(url!)));
  const isDone = purges.every(({ status }) => status === 'fulfilled');
  response.writeHead(isDone ? 204 : 503, { [CONFIRMED_HEADER]: '1' }).end();
}

await run(JSON.parse(process.argv[2]!) as CandidateOptions);
