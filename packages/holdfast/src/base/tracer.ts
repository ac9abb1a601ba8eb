/**
 * Holdfast's tracing interface. Tracing costs nothing unless you supply a tracer. Tracer and span
 * methods must not throw, because that would fail the operation being traced.
 *
 * We define a small interface here so that the core doesn't depend on a tracing library.
 * `holdfast/opentelemetry` implements it with the OpenTelemetry API.
 */
/** @beta */
export type Attributes = Readonly<Record<string, string | number | boolean>>;

/** @beta */
export interface Span {
  set(attributes: Attributes): void;
  /** Records an event within the span. */
  event(name: string, attributes?: Attributes): void;
  /** Records an error. The span must still be ended. */
  fail(error: unknown): void;
  /** Ends the span. Call it exactly once. */
  end(): void;
}

/** @beta */
export interface SpanOptions {
  readonly attributes?: Attributes;
}

export interface Tracer {
  /** Starts a span as a child of the active span. @beta */
  start(name: string, options?: SpanOptions): Span;
  /** Runs `callback` with this span active, including across `await`. @beta */
  within<T>(span: Span, callback: () => T): T;
  /** Returns headers that propagate the active span's context to an outgoing request. @beta */
  fields(): readonly (readonly [string, string])[];
}
