/**
 * Creates a span for each gRPC or JSON gateway call. The caller's span becomes the parent, based on
 * the W3C trace context in the metadata or headers.
 */

import type { Tracer } from 'holdfast';
import type { Span } from 'holdfast/internal';
import type { Method } from '../wire/messages/descriptor.ts';
import { statusOf } from '../wire/messages/status.ts';
import type { Call } from './call.ts';
import type { Handler, StreamHandler, UnaryHandler } from './services/service.ts';

export type Handlers = ReadonlyMap<string, Handler>;

export function traced(handlers: Handlers, tracer: Tracer | undefined): Handlers {
  if (!tracer) return handlers;
  return new Map(
    [...handlers].map(([path, handler]) => [
      path,
      handler.kind === 'unary' ? tracedUnary(handler, tracer) : tracedStream(handler, tracer),
    ]),
  );
}

/** Attributes follow OpenTelemetry's conventions for RPC. They contain no keys and no values. */
function begin(tracer: Tracer, { path }: Method, call: Call): Span {
  const [, service = '', method = ''] = path.split('/');
  return tracer.start(`${service}/${method}`, {
    kind: 'server',
    from: (name) => call.header(name),
    attributes: { 'rpc.system': 'grpc', 'rpc.service': service, 'rpc.method': method },
  });
}

function finish(span: Span, failure?: { readonly error: unknown }): void {
  const code = failure ? statusOf(failure.error).code : 0;
  span.set({ 'rpc.grpc.status_code': code });
  if (failure) span.fail(failure.error);
  span.end();
}

function tracedUnary(handler: UnaryHandler, tracer: Tracer): UnaryHandler {
  return {
    ...handler,
    async run(request, call) {
      const span = begin(tracer, handler.method, call);
      try {
        const response = await tracer.within(span, () => handler.run(request, call));
        finish(span);
        return response;
      } catch (error) {
        finish(span, { error });
        throw error;
      }
    },
  };
}

function tracedStream(handler: StreamHandler, tracer: Tracer): StreamHandler {
  const { runOnFrames } = handler;
  return {
    ...handler,
    run: (requests, call) =>
      traceResponses(tracer, begin(tracer, handler.method, call), () =>
        handler.run(requests, call),
      ),
    runOnFrames:
      runOnFrames &&
      (async (frames, call) => {
        const span = begin(tracer, handler.method, call);
        try {
          await tracer.within(span, () => runOnFrames(frames, call));
          finish(span);
        } catch (error) {
          finish(span, { error });
          throw error;
        }
      }),
  };
}

/**
 * A generator runs in the context of the caller of `next()`, so each call needs the span's context.
 */
async function* traceResponses(
  tracer: Tracer,
  span: Span,
  run: () => AsyncIterable<object>,
): AsyncGenerator<object> {
  let failure: { readonly error: unknown } | undefined;
  const iterator = tracer.within(span, run)[Symbol.asyncIterator]();
  try {
    for (;;) {
      const next = await tracer.within(span, () => iterator.next());
      if (next.done) return;
      yield next.value;
    }
  } catch (error) {
    failure = { error };
    throw error;
  } finally {
    await iterator.return?.();
    finish(span, failure);
  }
}
