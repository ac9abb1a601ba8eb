/**
 * The tracing interface of this package. Without a tracer, tracing costs nothing. Methods of tracers and spans must not
 * throw, because the traced work would fail.
 *
 * The interface is small and our own, so that no other file depends on a tracing library.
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

/** Reads a header of a request by its lower-case name. @beta */
export type ReadField = (name: string) => string | undefined;

/** @beta */
export interface SpanOptions {
  /** @default internal */
  readonly kind?: 'internal' | 'server';
  readonly attributes?: Attributes;
  /** The headers of an incoming request, which may carry the trace context of the caller. */
  readonly from?: ReadField;
}

export interface Tracer {
  /** Starts a span. Its parent is the one named in `from`, or else the active span. @beta */
  start(name: string, options?: SpanOptions): Span;
  /** Runs `callback`, including its asynchronous parts, with this span as the active one. @beta */
  within<T>(span: Span, callback: () => T): T;
  /** Headers for an outgoing request that carry the trace context of the active span. @beta */
  fields(): readonly (readonly [string, string])[];
}
