/**
 * Routes plain HTTP requests: health, version, metrics, seal keys, the console, and the JSON
 * gateway.
 */
import { isIP } from 'node:net';
import type { Clock } from '../base/clock.ts';
import { deferred } from '../base/deferred.ts';
import type { Metrics } from '../base/metrics.ts';
import { HoldfastError } from '../model/errors.ts';
import { SEAL_KEYS_PATH } from '../model/seal-keys.ts';
import { TimeSlicer } from '../wire/net/time-slicer.ts';
import type { Backend } from './backend.ts';
import { consolePages } from './console.ts';
import { type Exchange, type Page, page, respond } from './exchange.ts';
import { type Gateway, queueKeyOf } from './gateway.ts';
import type { StoreMetrics } from './metrics/store.ts';
import { sealKeysPage } from './sealing/page.ts';
import type { Readiness } from './services/health.ts';
import { EMULATED_VERSION } from './services/maintenance.ts';

export interface EndpointOptions {
  readonly clock: Clock;
  readonly backend: Backend;
  readonly gateway: Gateway;
  readonly metrics: Metrics;
  readonly storeMetrics: StoreMetrics;
  readonly readiness: Readiness;
  /**
   * Names by which this server may be called, beside its addresses. A web page can make its own
   * name resolve to this server, so other names are refused.
   */
  readonly hostNames: ReadonlySet<string>;
  /** With TLS or on a Unix socket, no such page can reach `handle`, so the host name is not checked. */
  readonly isHostTrusted: boolean;
}

/** Makes a page. `excluded` are the alarms that a health check ignores. */
type MakePage = (excluded: readonly string[]) => Promise<Page> | Page;

interface PageRequest {
  readonly path: string;
  readonly query: string;
  /** Counts the requests for pages. */
  readonly number: number;
}

/** A page that answers all requests that arrived before it was begun. */
class SharedPage {
  readonly requests: number;
  readonly page: Promise<Page>;
  isMade = false;
  readonly #waiting = new Set<() => void>();

  constructor(requests: number, page: Promise<Page> | Page) {
    this.requests = requests;
    this.page = Promise.resolve(page);
    const wake = (): void => {
      this.isMade = true;
      for (const resolve of this.#waiting) resolve();
    };
    this.page.then(wake, wake);
  }

  /** Resolves also when the client leaves. Awaiting `page` would keep its request in memory while the store stalls. */
  async madeOrLeft(exchange: Exchange): Promise<void> {
    if (this.isMade) return;
    const { promise, resolve } = deferred<void>();
    this.#waiting.add(resolve);
    const removeListener = exchange.onEnd(resolve);
    await promise;
    removeListener();
    this.#waiting.delete(resolve);
  }
}

/** For each connection. With thousands of waiting requests, each garbage collection would pause the server for long. */
const WAITING_PAGES_MAX = 100;

/** Alarms that a health check can ignore. Other queries have no effect. */
const EXCLUDABLE = ['NOSPACE', 'CORRUPT'];

/** Not parsed as a URL, which takes milliseconds for a long name with other characters. */
const HOST = /^([\w.-]{1,254}|\[[\da-f:.]{2,45}\])(?::\d{0,5})?$/;

export class Endpoints {
  readonly #options: EndpointOptions;
  readonly #pages: ReadonlyMap<string, MakePage>;
  readonly #probes: ReadonlyMap<string, MakePage>;
  readonly #timeSlicer: TimeSlicer;
  /** How many requests of each connection wait for their turn. */
  readonly #waiting = new WeakMap<object, number>();
  /** The number of requests for pages so far. */
  #requests = 0;
  /** The newest page of each address. */
  readonly #newest = new Map<string, SharedPage>();

  constructor(options: EndpointOptions) {
    this.#options = options;
    this.#timeSlicer = new TimeSlicer(options.clock);
    const live: MakePage = () => this.#check(false);
    this.#probes = new Map<string, MakePage>([
      ['/health', (excluded) => this.#health(excluded)],
      ['/healthz', live],
      ['/livez', live],
      ['/readyz', () => this.#check(true)],
      ['/version', version],
      ['/metrics', () => this.#metrics()],
    ]);
    this.#pages = new Map<string, MakePage>([
      ...this.#probes,
      [SEAL_KEYS_PATH, () => sealKeysPage(options.backend.sealKeys)],
      ...consolePages,
    ]);
  }

  async handle(exchange: Exchange): Promise<void> {
    // Not normalized: all paths of this server are in their normal form.
    const [path = '', query = ''] = exchange.target.split('?', 2);
    const { gateway, isHostTrusted } = this.#options;
    const method = gateway.find(path);
    const number = method ? 0 : await this.#turn(exchange);
    if (exchange.isOver) return;
    if (!this.#isSameOrigin(exchange)) return refuseHost(exchange);
    if (!isHostTrusted && !this.#isOwnName(exchange)) return refuseHost(exchange);
    if (method) return gateway.serve(method, exchange);
    await this.#show(this.#pages, exchange, { path, query, number });
  }

  /** Handles a request on the port for probes, which has only health, version and metrics. */
  async probe(exchange: Exchange): Promise<void> {
    const number = await this.#turn(exchange);
    if (exchange.isOver) return;
    if (!this.#isSameOrigin(exchange) || !this.#isOwnName(exchange)) return refuseHost(exchange);
    const [path = '', query = ''] = exchange.target.split('?', 2);
    await this.#show(this.#probes, exchange, { path, query, number });
  }

  /**
   * Clients can ask for thousands of pages at once, so each turn of the event loop begins one.
   * Returns the number of the request. It may be over by then, because it was refused or its client has left.
   */
  async #turn(exchange: Exchange): Promise<number> {
    const number = ++this.#requests;
    const { socket } = exchange;
    const waiting = this.#waiting.get(socket) ?? 0;
    if (waiting >= WAITING_PAGES_MAX) {
      respond(exchange, page(429, 'text/plain', 'too many requests on this connection\n'));
      return number;
    }
    this.#waiting.set(socket, waiting + 1);
    await this.#timeSlicer.turn(queueKeyOf(exchange), exchange);
    this.#waiting.set(socket, this.#waiting.get(socket)! - 1);
    return number;
  }

  async #show(
    pages: ReadonlyMap<string, MakePage>,
    exchange: Exchange,
    { path, query, number }: PageRequest,
  ): Promise<void> {
    const make = pages.get(path);
    if (!make) return respond(exchange, page(404, 'text/plain', '404 page not found\n'));
    if (exchange.method !== 'GET' && exchange.method !== 'HEAD') {
      exchange.head(405, { allow: 'GET', 'content-type': 'text/plain' });
      exchange.end('Method Not Allowed\n');
      return;
    }
    const ignored = new URLSearchParams(query).getAll('exclude').map((name) => name.toUpperCase());
    const excluded = EXCLUDABLE.filter((name) => ignored.includes(name));
    const address = `${path} ${excluded}`;
    for (;;) {
      let shared = this.#newest.get(address);
      // One at a time, because each may send a request to the store.
      if (!shared || (shared.isMade && shared.requests < number)) {
        shared = new SharedPage(this.#requests, make(excluded));
        this.#newest.set(address, shared);
      }
      await shared.madeOrLeft(exchange);
      if (!shared.isMade) return;
      if (shared.requests < number) continue;
      const response = await shared.page;
      return exchange.whenWritable(() => respond(exchange, response));
    }
  }

  /** Refuses pages of other origins: browsers let them send requests, though not read responses. */
  #isSameOrigin(exchange: Exchange): boolean {
    const origin = exchange.header('origin');
    if (origin === undefined) return true;
    const { host, tls } = exchange;
    // Without TLS on this server, a proxy in front of it may use TLS.
    return origin === `https://${host}` || (!tls && origin === `http://${host}`);
  }

  /**
   * Refuses other names, which a page can resolve to this server to read responses (DNS rebinding).
   */
  #isOwnName({ host }: Exchange): boolean {
    if (host === undefined) return true;
    const [, name = ''] = HOST.exec(host.toLowerCase()) ?? [];
    return this.#options.hostNames.has(name) || isIP(name.replace(/^\[|\]$/g, '')) !== 0;
  }

  async #health(excluded: readonly string[]): Promise<Page> {
    const reason = await this.#unhealthyReason(excluded);
    const body = JSON.stringify({ health: String(reason === ''), reason });
    return page(reason === '' ? 200 : 503, 'application/json', body);
  }

  /** Returns the reason why the server is not healthy, in etcd's words, or an empty string. */
  async #unhealthyReason(excluded: readonly string[]): Promise<string> {
    const { backend, readiness } = this.#options;
    if (!readiness.ready) return 'server is shutting down';
    try {
      const { alarms } = await backend.reads.status();
      if (alarms.includes('no-space') && !excluded.includes('NOSPACE')) return 'ALARM NOSPACE';
      if (alarms.includes('corrupt') && !excluded.includes('CORRUPT')) return 'ALARM CORRUPT';
      await backend.tryRead();
      return '';
    } catch (error) {
      return `RANGE ERROR:${HoldfastError.from(error).message}`;
    }
  }

  /** Live: the process responds and the engine has not failed. Ready: it also accepts requests. */
  async #check(ready: boolean): Promise<Page> {
    const { backend, readiness } = this.#options;
    try {
      await backend.reads.status();
      if (!ready || readiness.ready) return page(200, 'text/plain', 'ok\n');
      return page(503, 'text/plain', 'shutting down\n');
    } catch (error) {
      return page(503, 'text/plain', `${HoldfastError.from(error).message}\n`);
    }
  }

  async #metrics(): Promise<Page> {
    await this.#options.storeMetrics.refresh();
    const type = 'text/plain; version=0.0.4; charset=utf-8';
    return page(200, type, this.#options.metrics.render());
  }
}

function refuseHost(exchange: Exchange): void {
  const message = 'this host name is not allowed; add it with --advertise\n';
  respond(exchange, page(403, 'text/plain', message));
}

function version(): Page {
  const cluster = EMULATED_VERSION.replace(/\d+$/, '0');
  const body = JSON.stringify({ etcdserver: EMULATED_VERSION, etcdcluster: cluster });
  return page(200, 'application/json', body);
}
