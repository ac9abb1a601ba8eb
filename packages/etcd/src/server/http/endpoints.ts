/**
 * Routes plain HTTP requests: health, version, metrics, signing keys, the console, locks, and the JSON
 * gateway.
 */

import { isIP } from 'node:net';
import { type Clock, HoldfastError } from 'holdfast';
import { abortAfter, abortable, deferred, SIGNING_KEYS_PATH } from 'holdfast/internal';
import { queueKeyOf } from '../../wire/net/limits/client-group.ts';
import type { Backend } from '../backend.ts';
import type { ServerMetrics } from '../metrics/server-metrics.ts';
import { EMULATED_VERSION } from '../services/maintenance.ts';
import { signingKeysPage } from '../signing/page.ts';
import { callerKv } from './caller-kv.ts';
import { isConsolePath, redirectToConsole, serveConsole } from './console.ts';
import { type Exchange, type Page, page, respond } from './exchange.ts';
import type { Gateway } from './gateway.ts';
import { isLockPath, serveLocks } from './locks.ts';

export interface EndpointOptions {
  readonly clock: Clock;
  readonly backend: Backend;
  readonly gateway: Gateway;
  readonly metrics: ServerMetrics;
  /**
   * The host names that requests may use, in addition to IP addresses. Other names are refused, because a web page can
   * make its own name resolve to this server.
   */
  readonly hostNames: ReadonlySet<string>;
  /** Skips the check of the host name. DNS rebinding cannot reach a server that uses TLS or a Unix socket. */
  readonly isHostTrusted: boolean;
}

/** Makes a page. `excluded` are the alarms that a health check ignores. */
type MakePage = (excluded: readonly string[]) => Promise<Page> | Page;

interface PageRequest {
  readonly path: string;
  readonly query: string;
  /** The sequence number of this request among all page requests. */
  readonly number: number;
}

/** One response, shared by all requests that arrived before its rendering started. */
class SharedPage {
  readonly lastRequestNumber: number;
  readonly page: Promise<Page>;
  isReady = false;
  readonly #waiting = new Set<() => void>();

  constructor(lastRequestNumber: number, page: Promise<Page> | Page) {
    this.lastRequestNumber = lastRequestNumber;
    this.page = Promise.resolve(page);
    const wake = (): void => {
      this.isReady = true;
      for (const resolve of this.#waiting) resolve();
    };
    this.page.then(wake, wake);
  }

  /**
   * Resolves when the response is ready or the client disconnects. Awaiting `page` would keep the requests of disconnected
   * clients in memory while the store stalls.
   */
  async waitUntilReadyOrDisconnected(exchange: Exchange): Promise<void> {
    if (this.isReady) return;
    const { promise, resolve } = deferred<void>();
    this.#waiting.add(resolve);
    const removeListener = exchange.onEnd(resolve);
    await promise;
    removeListener();
    this.#waiting.delete(resolve);
  }
}

/** How long `/health` waits for a store that is not yet known to be lost. */
const HEALTH_MS = 2_000;

/** Alarms that a health check can ignore. Other queries have no effect. */
const EXCLUDABLE = ['NOSPACE', 'CORRUPT'];

/** Matches a Host header. `new URL` would take milliseconds for a long name that is not ASCII. */
const HOST = /^([\w.-]{1,254}|\[[\da-f:.]{2,45}\])(?::\d{0,5})?$/;

export class Endpoints {
  readonly #options: EndpointOptions;
  readonly #pages: ReadonlyMap<string, MakePage>;
  readonly #probes: ReadonlyMap<string, MakePage>;
  /** The number of requests for pages so far. */
  #requests = 0;
  /** The newest response for each path and query. */
  readonly #newest = new Map<string, SharedPage>();

  constructor(options: EndpointOptions) {
    this.#options = options;
    const live: MakePage = () => this.#live();
    this.#probes = new Map<string, MakePage>([
      ['/health', (excluded) => this.#health(excluded)],
      ['/healthz', live],
      ['/livez', live],
      ['/readyz', () => this.#ready()],
      ['/version', version],
      ['/metrics', () => this.#metrics()],
    ]);
    this.#pages = new Map<string, MakePage>([
      ...this.#probes,
      [SIGNING_KEYS_PATH, () => signingKeysPage(options.backend.signingKeys)],
      ['/', redirectToConsole],
    ]);
  }

  async handle(exchange: Exchange): Promise<void> {
    // Not normalized: all paths of this server are in their normal form.
    const [path = '', query = ''] = exchange.target.split('?', 2);
    const { backend, gateway, isHostTrusted } = this.#options;
    const rpc = gateway.find(path);
    const number = rpc ? 0 : await this.#waitForTurn(exchange);
    if (exchange.isOver) return;
    if (!this.#isSameOrigin(exchange)) return refuseOrigin(exchange);
    if (!isHostTrusted && !this.#isOwnName(exchange)) return refuseHost(exchange);
    if (rpc) return gateway.serve(rpc, exchange);
    if (isLockPath(path)) return serveLocks(exchange, gateway, backend);
    if (isConsolePath(path))
      return serveConsole(
        exchange,
        callerKv(gateway.callerOf(exchange), backend.kv.capabilities),
        backend.options.clock,
      );
    await this.#show(this.#pages, exchange, { path, query, number });
  }

  /** Handles a request on the port for probes, which has only health, version and metrics. */
  async probe(exchange: Exchange): Promise<void> {
    const number = await this.#waitForTurn(exchange);
    if (exchange.isOver) return;
    if (!this.#isSameOrigin(exchange)) return refuseOrigin(exchange);
    if (!this.#isOwnName(exchange)) return refuseHost(exchange);
    const [path = '', query = ''] = exchange.target.split('?', 2);
    await this.#show(this.#probes, exchange, { path, query, number });
  }

  /**
   * Starts one page request per event loop turn, because clients can send thousands at once.
   * Returns the request's sequence number. Check `exchange.isOver` afterward in case the client
   * disconnected.
   */
  async #waitForTurn(exchange: Exchange): Promise<number> {
    const number = ++this.#requests;
    await this.#options.backend.scheduler.turn(queueKeyOf(exchange.socket), exchange);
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
    const cacheKey = `${path} ${excluded}`;
    for (;;) {
      let shared = this.#newest.get(cacheKey);
      // Render one response at a time, because each rendering may send a request to the store.
      if (!shared || (shared.isReady && shared.lastRequestNumber < number)) {
        shared = new SharedPage(this.#requests, make(excluded));
        this.#newest.set(cacheKey, shared);
      }
      await shared.waitUntilReadyOrDisconnected(exchange);
      if (!shared.isReady) return;
      if (shared.lastRequestNumber < number) continue;
      return respond(exchange, await shared.page);
    }
  }

  /** Refuses cross-origin requests. A browser sends them, although it hides the response from the script. */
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
    const { backend, clock } = this.#options;
    const { unreadyReason } = backend.availability;
    if (unreadyReason !== undefined) return unreadyReason;
    const { signal, unlink } = abortAfter(
      clock,
      HEALTH_MS,
      new Error("The store didn't respond in time."),
    );
    try {
      const { alarms } = await abortable(backend.kvCalls.status(), signal);
      if (alarms.includes('no-space') && !excluded.includes('NOSPACE')) return 'ALARM NOSPACE';
      if (alarms.includes('corrupt') && !excluded.includes('CORRUPT')) return 'ALARM CORRUPT';
      await abortable(backend.tryRead(), signal);
      return '';
    } catch (error) {
      return `RANGE ERROR:${HoldfastError.from(error).message}`;
    } finally {
      unlink();
    }
  }

  /** Fails only if a restart can help: an embedded store is then opened again, but a remote store stays as it is. */
  async #live(): Promise<Page> {
    const { backend } = this.#options;
    try {
      if (backend.kv.synchronous) await backend.kvCalls.status();
      return page(200, 'text/plain', 'ok\n');
    } catch (error) {
      return page(503, 'text/plain', `${HoldfastError.from(error).message}\n`);
    }
  }

  async #ready(): Promise<Page> {
    const reason = this.#options.backend.availability.unreadyReason;
    return reason === undefined ? this.#live() : page(503, 'text/plain', `${reason}\n`);
  }

  async #metrics(): Promise<Page> {
    const { metrics } = this.#options;
    await metrics.store.refresh();
    const type = 'text/plain; version=0.0.4; charset=utf-8';
    return page(200, type, await metrics.render());
  }
}

function refuseHost(exchange: Exchange): void {
  const message = 'This host name is not allowed. Add it with --advertise.\n';
  respond(exchange, page(403, 'text/plain', message));
}

function refuseOrigin(exchange: Exchange): void {
  const message =
    'Cross-origin requests are not allowed. If you use a proxy, make sure it preserves the Host header.\n';
  respond(exchange, page(403, 'text/plain', message));
}

function version(): Page {
  const cluster = EMULATED_VERSION.replace(/\d+$/, '0');
  const body = JSON.stringify({ etcdserver: EMULATED_VERSION, etcdcluster: cluster });
  return page(200, 'application/json', body);
}
