/** Collects all of a server's metrics in a dedicated registry. */
import type { Socket } from 'node:net';
import { collectors } from 'holdfast/internal';
import { Counter, Gauge, Registry } from 'prom-client';
import type { Backend } from '../backend.ts';
import { CallMetrics } from './calls.ts';
import { registerProcessMetrics } from './process.ts';
import { StoreMetrics } from './store.ts';
import { registerTrafficMetrics } from './traffic.ts';

export class ServerMetrics {
  readonly #registry = new Registry();
  readonly #backend: Backend;
  readonly calls: CallMetrics = new CallMetrics(this.#registry);
  readonly countTraffic: (socket: Socket) => void = registerTrafficMetrics(this.#registry);
  readonly store: StoreMetrics;

  constructor(backend: Backend) {
    this.#backend = backend;
    this.store = new StoreMetrics(this.#registry, backend);
  }

  /** Adds the metrics of a server that listens. Returns a function that stops measuring. */
  start(http2: { readonly connections: number }, grpc: { readonly active: number }): () => void {
    const { gauge } = collectors(this.#registry, { Counter, Gauge });
    gauge('holdfast_connections', 'Open connections.', () => http2.connections);
    gauge(
      'holdfast_client_memory_bytes',
      'Memory used by incomplete requests, unread responses, open streams, and watches.',
      () => this.#backend.clientMemory.heldBytes,
    );
    gauge('holdfast_calls_active', 'Calls in progress.', () => grpc.active);
    gauge('etcd_server_proposals_pending', 'Calls in progress.', () => grpc.active);
    return registerProcessMetrics(this.#registry, this.#backend.options.clock);
  }

  /** The page, with the status of the store at the last `store.refresh()`. */
  render(): Promise<string> {
    return this.#registry.metrics();
  }
}
