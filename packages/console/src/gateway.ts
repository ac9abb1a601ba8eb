/**
 * A client for the JSON gateway in `holdfast server run`. It reads the data that only a server
 * provides: keys, leases, and history.
 */

import {
  errorOf,
  fromJson,
  fromJsonValue,
  type JsonValue,
  type MessageType,
  type Method,
  parseJson,
  toJson,
} from '../../etcd/src/wire/messages/index.ts';
import { HoldfastError } from '../../holdfast/src/model/errors.ts';

type RequestOf<M extends Method> = M['request'] extends MessageType<infer _T, infer I> ? I : never;
type ResponseOf<M extends Method> = M['response'] extends MessageType<infer T, never> ? T : never;

export interface GatewayOptions {
  readonly token?: string | undefined;
  /** Called with the error of every refused call. A token can expire while its watches stay open. */
  readonly onRejected?: (error: HoldfastError) => void;
}

export class Gateway {
  readonly #base: string;
  readonly #onRejected: (error: HoldfastError) => void;
  #token: string | undefined;

  constructor(base: string, { token, onRejected = () => {} }: GatewayOptions = {}) {
    this.#base = base;
    this.#token = token;
    this.#onRejected = onRejected;
  }

  get headers(): Record<string, string> {
    return this.#token === undefined ? {} : { authorization: this.#token };
  }

  /** Sets the login token of later calls. */
  setToken(token: string | undefined): void {
    this.#token = token;
  }

  async call<M extends Method>(
    method: M,
    request: RequestOf<M>,
    signal?: AbortSignal,
  ): Promise<ResponseOf<M>> {
    const response = await this.#send(method, request, signal);
    return fromJson(method.response, await response.text()) as ResponseOf<M>;
  }

  /** Fetches a text page, such as the metrics. */
  async getText(path: string): Promise<{ readonly ok: boolean; readonly text: string }> {
    const response = await orUnavailable(fetch(`${this.#base}${path}`));
    return { ok: response.ok, text: await response.text() };
  }

  async *stream<M extends Method>(
    method: M,
    request: RequestOf<M>,
    signal: AbortSignal,
  ): AsyncGenerator<ResponseOf<M>> {
    const response = await this.#send(method, request, signal);
    for await (const line of readLines(response.body!)) {
      yield fromJsonValue(method.response, parseResult(line)) as ResponseOf<M>;
    }
  }

  async #send(method: Method, request: object, signal?: AbortSignal): Promise<Response> {
    const response = await orUnavailable(
      fetch(`${this.#base}${method.json[0]}`, {
        method: 'POST',
        headers: this.headers,
        body: toJson(method.request, request),
        ...(signal ? { signal } : {}),
      }),
    );
    if (response.ok) return response;
    const error = parseError(await response.text());
    this.#onRejected(error);
    throw error;
  }
}

/** Turns a network failure into `unavailable`. */
export async function orUnavailable<T>(answer: Promise<T>): Promise<T> {
  try {
    return await answer;
  } catch (error) {
    if ((error as Error).name === 'AbortError') throw error;
    throw new HoldfastError(
      'unavailable',
      "The server isn't responding. Check that it's running and reachable.",
      { cause: error },
    );
  }
}

/** Splits a stream into its lines, one JSON object each. An incomplete last line is dropped. */
export async function* readLines(body: ReadableStream<Uint8Array>): AsyncGenerator<string> {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  let rest = '';
  try {
    while (true) {
      const { done, value } = await orUnavailable(reader.read());
      if (done) return;
      const parts = (rest + decoder.decode(value, { stream: true })).split('\n');
      rest = parts.pop()!;
      for (const part of parts) if (part !== '') yield part;
    }
  } finally {
    await reader.cancel().catch(() => {});
  }
}

function parseResult(line: string): JsonValue {
  const message = parseJson(line);
  const result = message instanceof Map ? message.get('result') : undefined;
  if (result === undefined) throw parseError(line);
  return result;
}

/** Parses `{"error", "code", "message"}`; in a stream these fields are nested in `error`. */
export function parseError(body: string): HoldfastError {
  try {
    const found = JSON.parse(body);
    const { code, message } = typeof found.error === 'object' ? found.error : found;
    return errorOf({ code: Number(code), message: String(message) }, 'read');
  } catch {
    return new HoldfastError(
      'unavailable',
      `The response doesn't look like it came from a Holdfast server: ${body.slice(0, 200)}`,
    );
  }
}
