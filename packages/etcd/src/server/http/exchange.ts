/** The HTTP request and response interface that the JSON gateway and the other endpoints use. */
import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import type { Ending } from 'holdfast/internal';

export type Fields = Readonly<Record<string, string>>;

export interface Exchange extends Ending {
  readonly method: string;
  /** Path and query, not normalized. */
  readonly target: string;
  /** Host name and port from the request. */
  readonly host: string | undefined;
  /** Returns a header by its name in lower case. */
  header(name: string): string | undefined;
  readonly socket: Socket;
  readonly tls: TLSSocket | undefined;
  readonly address: string;
  /** Aborts when the client leaves. */
  readonly signal: AbortSignal;

  /** Can be read once. Throws if the client leaves or the response ends before the end of the body. */
  readonly body: AsyncIterable<Uint8Array>;
  /**
   * Counts memory that the request holds. A negative number releases it. Returns false if the
   * connection holds too much.
   */
  countRequestBytes(bytes: number): boolean;
  /** Sets the memory that is counted for the response. */
  countAnswerBytes(bytes: number): void;
  readonly answerBytes: number;

  readonly headSent: boolean;
  /** Whether it's too late to send anything. */
  readonly isOver: boolean;
  head(status: number, fields: Fields): void;
  /** After `head`. Resolves when there is room for more. */
  write(text: string): Promise<void>;
  /** After `head`. Does not wait for the rest of the request. */
  end(text?: string): void;
  /** Aborts the request without a complete response. */
  destroy(): void;
}

/** A complete response. Several exchanges may send the same one. */
export interface Page {
  readonly status: number;
  readonly fields: Fields;
  readonly body: string;
}

export function page(status: number, type: string, body: string): Page {
  return { status, fields: { 'content-type': type }, body };
}

/** Sends a response, unless the client has left. Sends 304 without a body if the client's ETag matches. */
export function respond(exchange: Exchange, { status, fields, body }: Page): void {
  if (exchange.isOver) return;
  const isKnown = fields.etag !== undefined && exchange.header('if-none-match') === fields.etag;
  exchange.head(isKnown ? 304 : status, fields);
  exchange.end(isKnown ? '' : body);
}
