/**
 * Sends all of a backend's or key-value store's messages through a route. A request can't be
 * aborted once it's sent.
 */

import type { Kv } from '../../../packages/etcd/src/kv/contract.ts';
import type { WatchBatch, WatchRequest } from '../../../packages/etcd/src/kv/watch.ts';
import { type KvMessage, KvWrapper } from '../../../packages/etcd/test/kv/kv-wrapper.ts';
import type { Backend } from '../../../packages/holdfast/src/backend/contract.ts';
import {
  BackendWrapper,
  type Message,
  type OpenStream,
  type Send,
} from '../../../packages/holdfast/src/testing/backend-wrapper.ts';

export interface Route {
  send<T>(request: () => Promise<T>): Promise<T>;
  /** Resolves when a stream's next item or its end arrives. Rejects if the stream breaks. */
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

  protected override call<T>(_message: KvMessage, send: Send<T>): Promise<T> {
    return this.#route.send(send);
  }

  override watch(request: WatchRequest, signal: AbortSignal): AsyncIterable<WatchBatch> {
    return receiveAll(this.inner.watch(request, signal), this.#route);
  }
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
