/** One CDN region: a backend, two candidates for purge leader, nginx, and Varnish. */
import { join } from 'node:path';
import { startNginx, startVarnish } from '#support/servers/cache.ts';
import { freePort } from '#support/servers/daemon.ts';
import { openBackend } from '../../../../packages/holdfast/src/backend/open.ts';
import {
  type CacheRegion,
  nginxLocation,
  varnishVcl,
} from '../../../../packages/holdfast/src/guard/cache/index.ts';
import type { NginxCacheOptions } from '../../../../packages/holdfast/src/guard/cache/targets.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { HostWorker } from '../../support/host-worker.ts';
import { endProcess, THIS_MACHINE } from '../../support/hosts.ts';
import { type CuttableProxy, startCuttableProxy } from '../../support/partition.ts';
import type { CandidateOptions, Message, Order } from './candidate.ts';

const TTL_MS = 2_000;

type Candidate = HostWorker<Order, Message>;

/** The services outside the region that it depends on. */
export interface Surroundings {
  /** The ports of the global etcd cluster's members. */
  readonly members: readonly number[];
  /** The URL of the region's replica of the origin. */
  readonly origin: string;
}

export class Region {
  /** Where other regions send their purges. */
  readonly address: CacheRegion;
  readonly #context: Context;
  /** Proxies for the region's connections to the outside, so that we can cut it off. */
  readonly #links: readonly CuttableProxy[];
  readonly #options: Omit<CandidateOptions, 'regions'>;
  #regions: readonly CacheRegion[] = [];
  #leader: PromiseWithResolvers<Candidate> = Promise.withResolvers();

  private constructor(
    context: Context,
    address: CacheRegion,
    links: readonly CuttableProxy[],
    options: Omit<CandidateOptions, 'regions'>,
  ) {
    this.#context = context;
    this.address = address;
    this.#links = links;
    this.#options = options;
  }

  static async start(context: Context, name: string, around: Surroundings): Promise<Region> {
    const backendUrl = `file:${join(context.scratch, name)}`;
    const backend = await openBackend(backendUrl);
    context.cleanup(() => backend.close());
    const [backendPort, controlPort] = [await freePort(), await freePort()];
    const link = (port: number): Promise<CuttableProxy> => startCuttableProxy(context, port);
    const members = await Promise.all(around.members.map(link));
    const origin = await link(Number(new URL(around.origin).port));
    const control = await link(controlPort);
    const [nginx, varnish] = await startCaches(context, backendPort);
    const address = { name, url: urlOf(control), caches: [nginx.url, varnish] };
    return new Region(context, address, [...members, origin, control], {
      region: name,
      backendUrl,
      globalBackendUrl: `etcd://${members.map(({ port }) => `127.0.0.1:${port}`).join()}`,
      ttlMs: TTL_MS,
      origin: urlOf(origin),
      nginx,
      varnish,
      backendPort,
      controlPort,
      marks: join(context.scratch, `${name}-marks`),
      purges: join(context.scratch, `${name}-purges`),
    });
  }

  /** Starts the region's candidates, and resolves when one has been elected purge leader. */
  async join(regions: readonly CacheRegion[]): Promise<void> {
    this.#regions = regions;
    await Promise.all([this.#addCandidate(), this.#addCandidate()]);
    await this.#leader.promise;
  }

  cutOff(): void {
    for (const link of this.#links) link.cut();
  }

  reconnect(): void {
    for (const link of this.#links) link.heal();
  }

  /**
   * Drops the requests that were held up while the region was cut off, so that they never arrive.
   */
  loseRequests(): void {
    for (const link of this.#links) link.reset();
  }

  /** Kills the purge leader, and returns how many milliseconds it took to elect a new one. */
  async replaceLeader(): Promise<number> {
    const { process } = await this.#leader.promise;
    this.#leader = Promise.withResolvers();
    const killedAtMs = performance.now();
    await endProcess(process);
    await this.#leader.promise;
    const ms = Math.round(performance.now() - killedAtMs);
    await this.#addCandidate();
    return ms;
  }

  /** Changes a page while holding its lock in the global backend. */
  async change(page: string): Promise<Message & { readonly type: 'changed' }> {
    return await (await this.#leader.promise).ask({ type: 'change', page }, 'changed');
  }

  /**
   * Purges pages, and returns the URLs of the caches that didn't confirm the first page's purge.
   */
  async purge(
    pages: readonly string[],
    grant: string,
    withinMs: number,
  ): Promise<readonly string[]> {
    const order = { type: 'purge', pages, grant, withinMs } as const;
    return (await (await this.#leader.promise).ask(order, 'purged')).unconfirmed;
  }

  async report(): Promise<Message & { readonly type: 'report' }> {
    return await (await this.#leader.promise).ask({ type: 'report' }, 'report');
  }

  async #addCandidate(): Promise<void> {
    const options: CandidateOptions = { ...this.#options, regions: this.#regions };
    const program = {
      hosts: THIS_MACHINE,
      host: 0,
      program: 'test/experiments/no-stale-write/regions/candidate.ts',
    };
    const receive = ({ type }: Message): void => {
      if (type === 'leading') void started.then((candidate) => this.#setLeader(candidate));
    };
    const started = HostWorker.start<Order, Message>(this.#context, program, options, receive);
    await started;
  }

  /**
   * Records the new leader, even if we didn't kill the old one. On a busy machine, a leader can
   * lose its lease by itself.
   */
  #setLeader(candidate: Candidate): void {
    this.#leader.resolve(candidate);
    this.#leader = Promise.withResolvers();
    this.#leader.resolve(candidate);
  }
}

const urlOf = ({ port }: CuttableProxy): string => `http://127.0.0.1:${port}`;

async function startCaches(
  context: Context,
  backendPort: number,
): Promise<[NginxCacheOptions, string]> {
  const backend = { host: '127.0.0.1', port: backendPort };
  let store = '';
  const nginx = startNginx(({ port, directory }) => {
    store = join(directory, 'store');
    return `proxy_cache_path ${store} levels=1:2 keys_zone=pages:1m use_temp_path=off;
      server { listen 127.0.0.1:${port}; ${nginxLocation(`http://127.0.0.1:${backendPort}`, 'pages')} }`;
  });
  const varnish = startVarnish(varnishVcl(backend));
  for (const server of [nginx, varnish]) context.cleanup(async () => (await server).stop());
  return [{ url: (await nginx).url, directory: store }, (await varnish).url];
}
