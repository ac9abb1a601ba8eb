/**
 * Sends all of a backend's or key-value store's messages through a route. A request can't be
 * aborted once it's sent.
 */

import type { Kv } from '../../../packages/etcd/src/kv/contract.ts';
import { KvWrapper } from '../../../packages/etcd/test/kv/kv-wrapper.ts';
import type { Backend } from '../../../packages/holdfast/src/backend/contract.ts';
import {
  BackendWrapper,
  type Message,
  type OpenStream,
  type Send,
} from '../../../packages/holdfast/src/testing/backend-wrapper.ts';

export interface Route {
  send<T>(request: () => Promise<T>): Promise<T>;
  /** Resolves when the next item of a stream arrives, or its end. Rejects if the stream breaks. */
  receive(): Promise<void>;
}

export class RoutedBackend extends BackendWrapper {
  readonly #route: Route;

  constructor(backend: Backend, route: Route) {
    super(backend);
    this.#route = route;
  }

  protected override call<T>(_message: Message, send: Send<T>): Promise<T> {
    return this.#route.send(send);
  }

  protected override async *stream<T>(
    _message: Message,
    open: OpenStream<T>,
    signal: AbortSignal,
  ): AsyncIterable<T> {
    await this.#route.receive();
    yield* receiveAll(open(signal), this.#route);
  }
}

export class RoutedKv extends KvWrapper {
  readonly #route: Route;

  constructor(kv: Kv, route: Route) {
    super(kv);
    this.#route = route;
  }

  override range: Kv['range'] = (request) => this.#route.send(() => this.inner.range(request));
  override txn: Kv['txn'] = (request, options) =>
    this.#route.send(() => this.inner.txn(request, { ...options, signal: undefined }));
  override grantLease: Kv['grantLease'] = (request) =>
    this.#route.send(() => this.inner.grantLease(request));
  override keepAlive: Kv['keepAlive'] = (id) => this.#route.send(() => this.inner.keepAlive(id));
  override revokeLease: Kv['revokeLease'] = (id) =>
    this.#route.send(() => this.inner.revokeLease(id));
  override leaseInfo: Kv['leaseInfo'] = (id, options) =>
    this.#route.send(() => this.inner.leaseInfo(id, { ...options, signal: undefined }));
  override status: Kv['status'] = () => this.#route.send(() => this.inner.status());

  override watch: Kv['watch'] = (request, options) => {
    const watch = this.inner.watch(request, options);
    const created = watch.created.finally(() => this.#route.receive());
    created.catch(() => watch.close());
    return {
      created,
      requestProgress: () => watch.requestProgress(),
      close: () => watch.close(),
      [Symbol.asyncDispose]: () => watch.close(),
      [Symbol.asyncIterator]: () => receiveAll(watch, this.#route),
    };
  };
}

async function* receiveAll<T>(items: AsyncIterable<T>, route: Route): AsyncGenerator<T> {
  try {
    for await (const item of items) {
      await route.receive();
      yield item;
    }
  } catch (error) {
    await route.receive();
    throw error;
  }
}
