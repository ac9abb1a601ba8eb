/**
 * OpenTelemetry tracing, using the application's own copy of `@opentelemetry/api`.
 *
 *   const locks = await connect('etcd://a:2379', { tracer: openTelemetry() });
 *
 * The application is responsible for registering the SDK, propagator, and exporter.
 */

import {
  type Span as ApiSpan,
  context,
  INVALID_SPAN_CONTEXT,
  propagation,
  SpanStatusCode,
  type TextMapSetter,
  trace,
} from '@opentelemetry/api';
import type { Attributes, Span, Tracer } from '../base/tracer.ts';
import { VERSION } from '../model/version.ts';
import { checkPeer } from '../peer.ts';

/** The name of the instrumentation scope. */
const SCOPE = 'holdfast';

const SETTER: TextMapSetter<[string, string][]> = {
  set: (fields, name, value) => {
    fields.push([name.toLowerCase(), value]);
  },
};

/**
 * Returns a tracer to pass to `connect`. It uses the global OpenTelemetry provider, even if you
 * register that later. Errors thrown by the provider or your span processors are ignored.
 */
export function openTelemetry(): Tracer {
  checkPeer('@opentelemetry/api');
  const tracer = trace.getTracer(SCOPE, VERSION);
  return {
    start(name, { attributes = {} } = {}) {
      let span = trace.wrapSpanContext(INVALID_SPAN_CONTEXT);
      ignoreErrors(() => {
        span = tracer.startSpan(name, { attributes });
      });
      return new ApiSpanAdapter(span);
    },
    within(span, callback) {
      if (!(span instanceof ApiSpanAdapter)) return callback();
      return context.with(trace.setSpan(context.active(), span.api), callback);
    },
    fields() {
      const fields: [string, string][] = [];
      ignoreErrors(() => propagation.inject(context.active(), fields, SETTER));
      return fields;
    },
  };
}

function ignoreErrors(call: () => void): void {
  try {
    call();
  } catch {
    // A tracing error must not fail the traced call, which could leak a lock that was just
    // acquired.
  }
}

class ApiSpanAdapter implements Span {
  readonly api: ApiSpan;

  constructor(api: ApiSpan) {
    this.api = api;
  }

  set(attributes: Attributes): void {
    ignoreErrors(() => this.api.setAttributes(attributes));
  }

  event(name: string, attributes: Attributes = {}): void {
    ignoreErrors(() => this.api.addEvent(name, attributes));
  }

  fail(error: unknown): void {
    const exception = error instanceof Error ? error : new Error(String(error));
    ignoreErrors(() => {
      this.api.recordException(exception);
      this.api.setStatus({ code: SpanStatusCode.ERROR, message: exception.message });
    });
  }

  end(): void {
    ignoreErrors(() => this.api.end());
  }
}
