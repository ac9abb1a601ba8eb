/** The standard gRPC health service. An empty service name refers to the whole server. */
import { abortable, deferred, linkAbort } from 'holdfast/internal';
import {
  type HealthCheckRequest,
  ServingStatus as Serving,
} from '../../wire/messages/gen/health.ts';
import { HealthService, METHODS } from '../../wire/messages/methods.ts';
import { NOT_FOUND, plainRpcError } from '../../wire/messages/status.ts';
import type { Availability } from '../availability.ts';
import { type Handler, singleRequest, stream, unary } from './service.ts';

const SERVICES = new Set(['', ...METHODS.map((method) => method.service)]);

export function healthService(availability: Availability): Handler[] {
  const status = (isKnown: boolean): number => {
    if (!isKnown) return Serving.SERVICE_UNKNOWN;
    return availability.unreadyReason === undefined ? Serving.SERVING : Serving.NOT_SERVING;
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
      const over = linkAbort(call.signal, availability.shutdown);
      let change = deferred<void>();
      const removeListener = availability.onChange(() => change.resolve());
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
