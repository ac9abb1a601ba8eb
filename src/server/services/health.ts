/** gRPC's standard health service. The empty service name stands for the whole server. */
import { abortable } from '../../base/abort.ts';
import { deferred } from '../../base/deferred.ts';
import {
  type HealthCheckRequest,
  ServingStatus as Serving,
} from '../../wire/messages/gen/health.ts';
import { HealthService, METHODS } from '../../wire/messages/methods.ts';
import { NOT_FOUND, plainRpcError } from '../../wire/messages/status.ts';
import type { Shutdown } from '../shutdown.ts';
import { type Handler, singleRequest, stream, unary } from './service.ts';

/** Whether the server accepts requests. Notifies its listeners when that changes. */
export class Readiness {
  #ready = true;
  readonly #listeners = new Set<() => void>();

  get ready(): boolean {
    return this.#ready;
  }

  set(ready: boolean): void {
    if (ready === this.#ready) return;
    this.#ready = ready;
    for (const listener of this.#listeners) listener();
  }

  /**
   * Returns a function that removes the listener. With one shared promise instead, calls that have
   * ended would stay in memory.
   */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }
}

const SERVICES = new Set(['', ...METHODS.map((method) => method.service)]);

export function healthService(readiness: Readiness, shutdown: Shutdown): Handler[] {
  const status = (isKnown: boolean): number => {
    if (!isKnown) return Serving.SERVICE_UNKNOWN;
    return readiness.ready ? Serving.SERVING : Serving.NOT_SERVING;
  };
  return [
    unary(HealthService.Check, async ({ service }) => {
      if (!SERVICES.has(service)) {
        throw plainRpcError(
          NOT_FOUND,
          `unknown service ${service.slice(0, 100)}`,
          'invalid-argument',
        );
      }
      return { status: status(true) };
    }),
    stream(HealthService.Watch, async function* (requests, call) {
      const isKnown = await namesKnownService(requests);
      const over = shutdown.link(call.signal);
      let change = deferred<void>();
      const removeListener = readiness.onChange(() => change.resolve());
      try {
        for (;;) {
          change = deferred();
          yield { status: status(isKnown) };
          await abortable(change.promise, over.signal);
        }
      } finally {
        removeListener();
        over.unlink();
      }
    }),
  ];
}

/**
 * Whether the request names a known service. The name itself is not kept during the call, because
 * an anonymous client can send a long one.
 */
async function namesKnownService(requests: AsyncIterable<HealthCheckRequest>): Promise<boolean> {
  return SERVICES.has((await singleRequest(requests)).service);
}
