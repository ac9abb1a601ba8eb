/**
 * Compares our gRPC stack, including its message codec, with @grpc/grpc-js and protobufjs. The
 * servers handle a no-op `Put` under h2load, and both clients call the same server.
 */
import { join } from 'node:path';
import { encodeFramed } from '../packages/etcd/src/wire/messages/codec.ts';
import { KVService } from '../packages/etcd/src/wire/messages/methods.ts';
import type { Experiment } from '../scripts/experiment.ts';
import { compareGrpc } from './support/compare-grpc.ts';

const KEY = new TextEncoder().encode('bench/key/000123');

export const experiment: Experiment = {
  about: 'compares our gRPC server and client with grpc-js and protobufjs (--quick)',
  needs: { h2load: 'nghttp2-client' },
  run: (context) =>
    compareGrpc(context, {
      folder: join(import.meta.dirname, 'grpc'),
      path: KVService.Put.path,
      message: encodeFramed(KVService.Put.request, { key: KEY, value: new Uint8Array(64) }),
      unit: 'puts',
      others: { 'grpc-js': { '1×1': 1, '1×64': 1, '10×32': 1 } },
    }),
};
