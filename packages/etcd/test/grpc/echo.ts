/** A small etcd-like service on our gRPC server, for tests with different clients. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import type { WatchRequest, WatchResponseInit } from '../../src/wire/messages/gen/rpc.ts';
import {
  KVService,
  LeaseService,
  MaintenanceService,
  WatchService,
} from '../../src/wire/messages/methods.ts';
import { rpcError } from '../../src/wire/messages/status.ts';
import { GrpcServer, type GrpcServerOptions } from '../../src/wire/net/server/grpc-server.ts';
import { type Http2Server, listen, type ServerOptions } from '../../src/wire/net/server/server.ts';

const HEADER = {
  clusterId: 14_841_639_068_965_178_418n,
  memberId: 7n,
  revision: 5,
  raftTerm: 2,
};

/** What the handlers observed. */
interface EchoLog {
  readonly faults: unknown[];
  /** The abort reasons of waiting calls. */
  readonly aborted: unknown[];
  /** Executed puts. */
  puts: number;
}

export interface Echo {
  readonly grpc: GrpcServer;
  readonly server: Http2Server;
  readonly log: EchoLog;
  close(): Promise<void>;
}

export async function startEcho(
  options: Partial<ServerOptions> = {},
  grpcOptions: GrpcServerOptions = {},
): Promise<Echo> {
  const log: EchoLog = { faults: [], aborted: [], puts: 0 };
  const grpc = new GrpcServer({
    onHandlerError: (error) => log.faults.push(error),
    ...grpcOptions,
  });
  serveKv(grpc, log);
  serveStreams(grpc);
  const server = await listen({ port: 0, accept: (session) => grpc.accept(session), ...options });
  const close = async (): Promise<void> => {
    await server.close();
    grpc.stop();
  };
  return { grpc, server, log, close };
}

/**
 * The keys `throw`, `compacted`, `never`, and `later` trigger special behavior. Any other key is
 * echoed.
 */
function serveKv(grpc: GrpcServer, log: EchoLog): void {
  grpc.unary(KVService.Range, (request, call) => {
    const name = String.fromCharCode(...request.key.subarray(0, 20));
    if (name === 'throw') throw new TypeError('a secret of the inside');
    if (name === 'compacted') throw rpcError('compacted');
    if (name === 'never') {
      call.signal.addEventListener('abort', () => log.aborted.push(call.signal.reason));
      return new Promise(() => {});
    }
    const pair = { key: request.key, value: utf8(call.header('x-tell') ?? 'v'), modRevision: 3 };
    const answer = { header: HEADER, kvs: [pair], count: 1 };
    return name === 'later' ? Promise.resolve().then(() => answer) : answer;
  });
  grpc.unary(KVService.Put, async (request) => {
    log.puts++;
    await nextTurn();
    return { header: HEADER, prevKv: { key: request.key } };
  });
}

function serveStreams(grpc: GrpcServer): void {
  grpc.bidiStream(LeaseService.LeaseKeepAlive, async function* (requests) {
    for await (const request of requests) yield { header: HEADER, ID: request.ID, TTL: 9 };
  });
  grpc.bidiStream(WatchService.Watch, async function* (requests) {
    for await (const request of requests) yield* watchAnswers(request);
  });
  grpc.bidiStream(MaintenanceService.Snapshot, async function* () {
    for (let i = 9; i >= 0; i--) {
      yield { remainingBytes: i * 100_000, blob: new Uint8Array(100_000).fill(i) };
    }
  });
}

async function* watchAnswers(request: WatchRequest): AsyncIterable<WatchResponseInit> {
  if (request.progressRequest) throw rpcError('noLeader');
  const key = request.createRequest?.key ?? utf8('');
  yield { header: HEADER, watchId: 0, created: true };
  yield { header: HEADER, watchId: 0, events: [{ kv: { key, value: utf8('1'), modRevision: 5 } }] };
}
