/** Exposes the service handlers over gRPC. */

import type { Socket } from 'node:net';
import type { Clock } from 'holdfast';
import type { QueueKey } from 'holdfast/internal';
import { NOT_A_STORE, SERVER_HEADER } from '../kv/model/server-loop.ts';
import { FAILED_PRECONDITION, plainRpcError } from '../wire/messages/status.ts';
import { setRenewing } from '../wire/net/limits/client-group.ts';
import { GrpcServer, type ServerCall, type UnaryCall } from '../wire/net/server/grpc-server.ts';
import type { Identity } from './access/authorizer.ts';
import type { Call } from './call.ts';
import { type Callers, type Credentials, certificateName } from './callers.ts';
import type { Handler } from './services/service.ts';

export interface GrpcOptions {
  readonly handlers: ReadonlyMap<string, Handler>;
  readonly callers: Callers;
  readonly clock: Clock;
  readonly messageBytesMax: number;
  readonly operationsMax: number;
  /** The store is remote, and may by mistake be this server. */
  readonly hasRemoteStore: boolean;
  readonly onFault: (error: unknown) => void;
  readonly onStreamStart: (path: string) => void;
  readonly onCallEnd: (path: string, code: number, seconds: number) => void;
}

/**
 * With 128 operations this allows 32,768 fields, which take about 3 ms to decode. The limit applies
 * to each list of operations, so nested transactions can have more in total.
 */
const FIELDS_PER_OPERATION = 256;

export function grpcServer(options: GrpcOptions): GrpcServer {
  const { handlers, callers, clock, hasRemoteStore } = options;
  const createCall = (call: ServerCall): GrpcCall => {
    if (hasRemoteStore) refuseServers(call);
    return new GrpcCall(call, callers);
  };
  const verify = (call: ServerCall): Promise<void> | undefined =>
    callers.verify(new GrpcCredentials(call), call);
  // A stream keeps the identity from its start, even after the token expires.
  const streams = new WeakMap<ServerCall, GrpcCall>();
  const startStream = (call: ServerCall): GrpcCall => {
    const started = createCall(call);
    streams.set(call, started);
    options.onStreamStart(call.method.path);
    return started;
  };
  const server = new GrpcServer({
    clock,
    messageBytesMax: options.messageBytesMax,
    fieldsMax: options.operationsMax * FIELDS_PER_OPERATION,
    onHandlerError: options.onFault,
    // Refuses anonymous callers before their long request fills the memory.
    onLongRequest: (call) => {
      const started = streams.get(call);
      const verifying = started ? undefined : verify(call);
      if (verifying) verifying.catch((error: unknown) => call.fail(error));
      else callers.requireUser((started ?? new GrpcCall(call, callers)).identity);
    },
    beforeHandler: verify,
    onCallEnd: (call, code) => {
      // A stream that was refused before its handler has started, too.
      if (call.method.kind !== 'unary' && !streams.has(call))
        options.onStreamStart(call.method.path);
      options.onCallEnd(call.method.path, code, (clock.now() - call.startedAtMs) / 1_000);
    },
  });
  for (const handler of handlers.values()) {
    if (handler.kind === 'unary') {
      const run = (request: unknown, call: UnaryCall) =>
        handler.run(request as never, createCall(call));
      server.unary(handler.method, run);
    } else if (handler.runOnFrames) {
      const { runOnFrames } = handler;
      server.stream(handler.method, (call) => runOnFrames(call, startStream(call)));
    } else {
      server.bidiStream(handler.method, (requests, call) =>
        handler.run(requests as AsyncIterable<never>, startStream(call)),
      );
    }
  }
  return server;
}

/** Uses getters, because a server without access control reads none of them. */
class GrpcCredentials implements Credentials {
  readonly #call: ServerCall;

  constructor(call: ServerCall) {
    this.#call = call;
  }

  get method(): Credentials['method'] {
    return this.#call.method;
  }

  get token(): string | undefined {
    return this.#call.header('token') ?? this.#call.header('authorization');
  }

  get socket(): Socket {
    return this.#call.session.socket;
  }

  get tls(): Credentials['tls'] {
    return this.#call.session.tls;
  }
}

function refuseServers(call: ServerCall): void {
  if (call.header(SERVER_HEADER) === undefined) return;
  throw plainRpcError(FAILED_PRECONDITION, NOT_A_STORE, 'unsupported');
}

/** Uses getters, so that a signal and a connection are created only for calls that need them. */
class GrpcCall implements Call {
  readonly identity: Identity;
  readonly #call: ServerCall;

  constructor(call: ServerCall, callers: Callers) {
    this.#call = call;
    this.identity = callers.identify(new GrpcCredentials(call));
  }

  header(name: string): string | undefined {
    return this.#call.header(name);
  }

  countAnswerBytes(bytes: number): void {
    this.#call.countAnswerBytes(bytes);
  }

  get answerBytes(): number {
    return this.#call.answerBytes;
  }

  onRenewal(): void {
    setRenewing(this.#call.session.socket);
  }

  whenAnswersRead(): Promise<void> | undefined {
    return this.#call.whenAnswersRead();
  }

  countBytesUntilEnd(bytes: number): boolean {
    return this.#call.countBytesUntilEnd(bytes);
  }

  get signal(): AbortSignal {
    return this.#call.signal;
  }

  get isOver(): boolean {
    return this.#call.isOver;
  }

  get address(): string {
    return this.#call.session.remoteAddress;
  }

  get queueKey(): QueueKey {
    return this.#call.session.queueKey;
  }

  get certificate(): string {
    return certificateName(this.#call.session.tls);
  }

  get connection(): object {
    return this.#call.session.socket;
  }
}
