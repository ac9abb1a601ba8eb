/**
 * The JSON gateway, which serves every method over HTTP POST. Streams use one JSON object per line.
 *
 * The gateway converts messages using their descriptors and calls the same handlers as gRPC, so it
 * covers every method with the same permissions and limits.
 */

import { STATUS_CODES } from 'node:http';
import { type Clock, HoldfastError } from 'holdfast';
import { abortError } from 'holdfast/backend';
import { endOf, inBackground, linkAbort } from 'holdfast/internal';
import type { Expiring } from '../../wire/grpc/deadlines.ts';
import { parseTimeout } from '../../wire/grpc/timeout.ts';
import type { Method } from '../../wire/messages/descriptor.ts';
import { GatheredBytes } from '../../wire/messages/gathered-bytes.ts';
import {
  errorJson,
  fromJson,
  httpStatusOf,
  METHOD_BY_JSON_PATH,
  plainRpcError,
  statusOf,
  streamErrorJson,
  toJson,
} from '../../wire/messages/index.ts';
import { toJsonParts } from '../../wire/messages/json.ts';
import { decodeJsonBytes, JsonObjectSplitter } from '../../wire/messages/json-text.ts';
import { KVService } from '../../wire/messages/methods.ts';
import { isLong, memoryOfLists } from '../../wire/messages/parts.ts';
import { rpcError } from '../../wire/messages/status.ts';
import { DeadlineTimer } from '../../wire/net/deadline-timer.ts';
import {
  inputKeyOf,
  keyForUser,
  queueKeyOf,
  setRenewing,
} from '../../wire/net/limits/client-group.ts';
import type { ClientMemoryBudget } from '../../wire/net/limits/client-memory-budget.ts';
import type { Scheduler } from '../../wire/net/limits/scheduler.ts';
import { REQUEST_MS, SHORT_REQUEST_BYTES } from '../../wire/net/server/grpc-server-call.ts';
import { STREAM_FIELDS_MAX } from '../../wire/net/server/grpc-server-stream.ts';
import type { Call } from '../call.ts';
import { type Callers, certificateName } from '../callers.ts';
import type { Handler, StreamHandler, UnaryHandler } from '../services/service.ts';
import type { Exchange } from './exchange.ts';

export interface GatewayOptions {
  readonly clock: Clock;
  readonly handlers: ReadonlyMap<string, Handler>;
  readonly callers: Callers;
  readonly scheduler: Scheduler;
  readonly budget: ClientMemoryBudget;
  readonly messageBytesMax: number;
  readonly operationsMax: number;
  /** Whether to refuse callers that only have a client certificate, as etcd's gateway does. */
  readonly refuseCertificateUsers: () => boolean;
  readonly onFault: (error: unknown) => void;
}

/** Calls methods with the credentials of one HTTP request. */
export interface Caller {
  /** Refuses an anonymous caller while access control is on. */
  requireUser(): Promise<void>;
  invoke(method: Method, request: unknown): Promise<object>;
  /** Sends one request, and yields the responses. */
  stream(method: Method, request: unknown, signal?: AbortSignal): AsyncIterable<object>;
  /** Counts memory until the request ends. Returns false if the connection holds too much. */
  countBytes(bytes: number): boolean;
}

const OLD_PREFIX = '/v3beta/';
const TIMEOUT_HEADER = 'grpc-timeout';
const JSON_TYPE = 'application/json';
/** Lower than for gRPC, because decoding a JSON value takes several times as long. */
const VALUES_PER_OPERATION = 64;
/** Enough for a login. */
const ANONYMOUS_VALUES_MAX = 128;
/** Length of the pieces of a long response. Encoding one takes less than a millisecond. */
const PIECE_LENGTH = 32_768;
/** Estimated memory of an open stream, in addition to its exchange. */
const STREAM_BYTES = 6_144;
/** Fewer than for gRPC, because ending a call takes about 0.1 ms here. */
const EXPIRED_PER_TURN = 16;
/** The text before and after each message of a stream. */
const [RESULT_START, RESULT_END] = ['{"result":', '}\n'];

export class Gateway {
  readonly #options: GatewayOptions;
  readonly #deadlines: DeadlineTimer;

  constructor(options: GatewayOptions) {
    this.#options = options;
    // The timer can outlive its calls, so it must not keep the process running.
    this.#deadlines = new DeadlineTimer(inBackground(options.clock), EXPIRED_PER_TURN);
  }

  /** Returns the method of a path, if the gateway serves it. */
  find(path: string): Method | undefined {
    const current = path.startsWith(OLD_PREFIX) ? `/v3/${path.slice(OLD_PREFIX.length)}` : path;
    return METHOD_BY_JSON_PATH.get(current);
  }

  async serve(method: Method, exchange: Exchange): Promise<void> {
    if (exchange.method !== 'POST') {
      exchange.head(405, { allow: 'POST', 'content-type': 'text/plain' });
      exchange.end('Method Not Allowed\n');
      return;
    }
    const deadline = startDeadline(exchange, this.#deadlines, this.#options.clock);
    try {
      const call = await this.#call(method, exchange, deadline ?? exchange);
      const handler = this.#options.handlers.get(method.path)!;
      if (handler.kind === 'unary') await this.#unary(handler, exchange, call);
      else await this.#stream(handler, exchange, call);
    } catch (error) {
      this.#fail(exchange, error);
    } finally {
      deadline?.cancel();
    }
  }

  /**
   * For pages that use the store. Like a stream, the caller is identified once. `signal` ends its calls.
   * Callers with the same `member` and user share one turn.
   */
  callerOf(exchange: Exchange, signal: AbortSignal = exchange.signal, member?: object): Caller {
    const { handlers, callers, scheduler } = this.#options;
    let identified: Promise<Call> | undefined;
    const begin = async (): Promise<Call> => {
      identified ??= this.#call(KVService.Range, exchange, exchange);
      const call = await identified;
      const share = (key: Call['queueKey']) =>
        member ? { ...keyForUser(key, call.identity.user), member } : key;
      await scheduler.turn(share(inputKeyOf(exchange.socket)), endOf({ signal }));
      if (signal.aborted) throw abortError(signal, 'rejected');
      return { ...call, signal, queueKey: share(call.queueKey), answerBytes: 0 };
    };
    const countBytes = (bytes: number): boolean =>
      exchange.signal.aborted || exchange.countRequestBytes(bytes);
    return {
      countBytes,
      requireUser: async () => callers.requireUser((await begin()).identity),
      async invoke(method, request) {
        const call = await begin();
        try {
          return await (handlers.get(method.path) as UnaryHandler).run(request as never, call);
        } finally {
          call.countAnswerBytes(0);
        }
      },
      async *stream(method, request, stop) {
        const call = await begin();
        const end = linkAbort(signal, stop);
        // It runs beside other calls of the exchange, so it must not replace their counts.
        let [heldBytes, answerBytes] = [0, 0];
        const countBytesUntilEnd = (bytes: number): boolean => {
          heldBytes += bytes;
          return countBytes(bytes);
        };
        const countAnswerBytes = (bytes: number): void => {
          countBytesUntilEnd(bytes - answerBytes);
          answerBytes = bytes;
        };
        const own = { ...call, signal: end.signal, countBytesUntilEnd, countAnswerBytes };
        try {
          yield* (handlers.get(method.path) as StreamHandler).run(only(request as never), own);
        } finally {
          end.unlink();
          countBytes(-heldBytes);
        }
      },
    };
  }

  async #call(method: Method, exchange: Exchange, end: Pick<Call, 'signal'>): Promise<Call> {
    const token = exchange.header('grpc-metadata-token') ?? exchange.header('authorization');
    const { address, socket, tls } = exchange;
    const credentials = { method, token, tls, socket };
    await this.#options.callers.verify(credentials, end);
    const identity = this.#options.callers.identify(credentials);
    if (!token && identity.user !== undefined && this.#options.refuseCertificateUsers()) {
      throw plainRpcError(
        3,
        'CommonName of client sending a request against gateway will be ignored and not used as expected',
        'invalid-argument',
      );
    }
    return {
      identity,
      signal: end.signal,
      address,
      connection: socket,
      queueKey: queueKeyOf(socket),
      onRenewal: () => setRenewing(socket),
      certificate: certificateName(tls),
      countAnswerBytes: (bytes) =>
        exchange.countAnswerBytes(this.#options.budget.cappedAnswerBytes(bytes)),
      get answerBytes() {
        return exchange.answerBytes;
      },
      countBytesUntilEnd: (bytes) => exchange.countRequestBytes(bytes),
      header: (name) => exchange.header(name),
    };
  }

  /** A connection has one call at a time, so all its work counts as input. */
  #turn(exchange: Exchange): Promise<void> {
    return this.#options.scheduler.turn(inputKeyOf(exchange.socket), exchange);
  }

  async #unary(handler: UnaryHandler, exchange: Exchange, call: Call): Promise<void> {
    const { method } = handler;
    const request = await this.#request(method, exchange, call);
    if (!request) return;
    const message = await handler.run(request as never, call);
    exchange.head(200, { 'content-type': JSON_TYPE });
    if (isLong(method.response, message)) {
      call.countAnswerBytes(memoryOfLists(method.response, message));
      exchange.end(await this.#writeLong(exchange, method, message));
    } else exchange.end(toJson(method.response, message));
  }

  /**
   * Sends a long message in pieces. Each waits until the client has read most of the earlier ones.
   * Returns the last piece.
   */
  async #writeLong(exchange: Exchange, { response }: Method, message: object): Promise<string> {
    let piece = '';
    for (const part of toJsonParts(response, message)) {
      piece += part;
      if (piece.length < PIECE_LENGTH) continue;
      await this.#turn(exchange);
      if (exchange.isOver) return '';
      await exchange.write(piece);
      piece = '';
    }
    return piece;
  }

  /** Reads the single request of a call. Returns undefined if the client has left. */
  async #request(method: Method, exchange: Exchange, call: Call): Promise<object | undefined> {
    const body = await this.#body(exchange, call);
    await this.#turn(exchange);
    // The deadline may have passed during the wait for the turn.
    if (exchange.header(TIMEOUT_HEADER) !== undefined) call.signal.throwIfAborted();
    return exchange.isOver ? undefined : this.#decode(method, body, call);
  }

  async #body(exchange: Exchange, call: Call): Promise<string> {
    const gathered = new GatheredBytes();
    const cancel = this.#limitArrival(exchange);
    try {
      for await (const part of exchange.body) {
        gathered.keep(part);
        // JSON is larger than the encoded message. Base64 alone adds a third.
        if (gathered.length > this.#options.messageBytesMax * 2) {
          throw rpcError('requestTooLarge');
        }
        if (gathered.length > SHORT_REQUEST_BYTES) this.#options.callers.requireUser(call.identity);
        if (!exchange.countRequestBytes(part.length)) throw rpcError('tooManyRequests');
      }
    } finally {
      // Only the arrival is limited. The call itself may wait for a lock.
      cancel();
    }
    const text = decodeJsonBytes(gathered.take());
    // One character beyond Latin-1 doubles the memory of a string.
    exchange.countRequestBytes(text.length);
    return text;
  }

  #decode({ request, kind }: Method, text: string, { identity }: Call): object {
    if (hasManyValues(text)) this.#options.callers.requireUser(identity);
    const valuesMax = this.#options.operationsMax * VALUES_PER_OPERATION;
    return fromJson(request, text, kind === 'unary' ? valuesMax : STREAM_FIELDS_MAX);
  }

  /** Aborts a request that takes too long to arrive. Returns a function that removes the limit. */
  #limitArrival(exchange: Exchange): () => void {
    const { clock } = this.#options;
    return clock.wakeAt(clock.now() + REQUEST_MS, () => exchange.destroy());
  }

  async #stream(handler: StreamHandler, exchange: Exchange, call: Call): Promise<void> {
    const { method } = handler;
    exchange.countRequestBytes(STREAM_BYTES);
    const requests =
      method.kind === 'bidi-stream'
        ? this.#objects(method, exchange, call)
        : this.#single(method, exchange, call);
    const begin = (): void => {
      if (!exchange.headSent) exchange.head(200, { 'content-type': JSON_TYPE });
    };
    for await (const message of handler.run(requests as AsyncIterable<never>, call)) {
      if (exchange.isOver) return;
      begin();
      if (isLong(method.response, message)) {
        await exchange.write(RESULT_START);
        const rest = await this.#writeLong(exchange, method, message);
        if (!exchange.isOver) await exchange.write(`${rest}${RESULT_END}`);
      } else {
        await exchange.write(`${RESULT_START}${toJson(method.response, message)}${RESULT_END}`);
      }
    }
    if (exchange.isOver) return;
    begin();
    exchange.end();
  }

  async *#single(method: Method, exchange: Exchange, call: Call): AsyncGenerator<object> {
    const request = await this.#request(method, exchange, call);
    if (request) yield request;
  }

  async *#objects(method: Method, exchange: Exchange, call: Call): AsyncGenerator<object> {
    const objects = new JsonObjectSplitter(this.#options.messageBytesMax * 2);
    let cancel = (): void => {};
    let isArriving = false;
    let held = 0;
    // Memory that stays in use until the next request: the handler keeps the last one, this loop its text and chunk.
    let takenBytes = 0;
    try {
      for await (const part of exchange.body) {
        // Wait for a turn before scanning, because hundreds of connections may deliver their first chunk in one turn.
        if (part.length > SHORT_REQUEST_BYTES) {
          held += part.length;
          if (!exchange.countRequestBytes(part.length)) throw rpcError('tooManyRequests');
          await this.#turn(exchange);
          if (exchange.isOver) return;
        }
        for (const text of objects.feed(part)) {
          cancel();
          isArriving = false;
          if (text.length > SHORT_REQUEST_BYTES) this.#options.callers.requireUser(call.identity);
          takenBytes = 2 * text.length + part.length;
          // Count before waiting, because the budget is updated when the input has been processed.
          exchange.countRequestBytes(takenBytes - held);
          held = takenBytes;
          await this.#turn(exchange);
          if (exchange.isOver) return;
          yield this.#decode(method, text, call);
        }
        const { pending } = objects;
        if (pending > 0 && !isArriving) {
          isArriving = true;
          cancel = this.#limitArrival(exchange);
        }
        const hasRoom = exchange.countRequestBytes(pending + takenBytes - held);
        held = pending + takenBytes;
        if (!hasRoom) throw rpcError('tooManyRequests');
        if (objects.bytesSinceObject > SHORT_REQUEST_BYTES) {
          this.#options.callers.requireUser(call.identity);
        }
      }
      objects.end();
    } finally {
      cancel();
    }
  }

  /** Reports an error by the HTTP status or, after the first message, in a last line. */
  #fail(exchange: Exchange, error: unknown): void {
    if (exchange.isOver) return;
    if (!HoldfastError.is(error)) this.#options.onFault(error);
    const status = statusOf(error);
    if (exchange.headSent) {
      exchange.end(streamErrorJson(status, STATUS_CODES[httpStatusOf(status.code)]!));
      return;
    }
    exchange.head(httpStatusOf(status.code), { 'content-type': JSON_TYPE });
    exchange.end(errorJson(status));
  }
}

/**
 * Decoding thousands of values takes milliseconds, even if the request is short. Commas and brackets in strings count,
 * too.
 */
function hasManyValues(text: string): boolean {
  const starts = /[,[{]/g;
  for (let count = 0; count <= ANONYMOUS_VALUES_MAX; count++) if (!starts.test(text)) return false;
  return true;
}

async function* only<T>(item: T): AsyncGenerator<T> {
  yield item;
}

interface Deadline {
  /** Also aborts when the client leaves. */
  readonly signal: AbortSignal;
  cancel(): void;
}

/**
 * Applies the `Grpc-Timeout` header the way gRPC does. Returns undefined if the header is missing.
 */
function startDeadline(
  exchange: Exchange,
  timer: DeadlineTimer,
  clock: Clock,
): Deadline | undefined {
  const value = exchange.header(TIMEOUT_HEADER);
  const timeoutMs = value === undefined ? undefined : parseTimeout(value);
  if (timeoutMs === undefined) return undefined;
  const { signal, controller, unlink } = linkAbort(exchange.signal);
  const onDeadline = (): void =>
    controller.abort(new HoldfastError('deadline-exceeded', 'context deadline exceeded'));
  const entry: Expiring = { index: undefined, deadlineSlot: undefined, onDeadline };
  const nowMs = clock.now();
  timer.add(entry, nowMs + timeoutMs, nowMs);
  const cancel = (): void => {
    timer.remove(entry);
    unlink();
  };
  return { signal, cancel };
}
