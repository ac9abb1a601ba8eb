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

/** Reads a request header by its lowercase name. @beta */
export type ReadField = (name: string) => string | undefined;

/** @beta */
export interface SpanOptions {
  /** @default internal */
  readonly kind?: 'internal' | 'server';
  readonly attributes?: Attributes;
  /** An incoming request's headers, which may carry the caller's trace context. */
  readonly from?: ReadField;
}

export interface Tracer {
  /** Starts a span. Its parent comes from `options.from`, or defaults to the active span. @beta */
  start(name: string, options?: SpanOptions): Span;
  /** Runs `callback` with this span active, including across `await`. @beta */
  within<T>(span: Span, callback: () => T): T;
  /** Returns headers that propagate the active span's context to an outgoing request. @beta */
  fields(): readonly (readonly [string, string])[];
}
