/**
 * Compares gRPC, message codec included, with @grpc/grpc-js and protobufjs: both servers under
 * h2load with a `Put` that stores nothing, and both clients on the same server.
 */
import { join } from 'node:path';
import { encodeFramed } from '../packages/etcd/src/wire/messages/codec.ts';
import { KVService } from '../packages/etcd/src/wire/messages/methods.ts';
import type { Experiment } from '../scripts/experiment.ts';
import { compareGrpc } from './support/compare-grpc.ts';

const KEY = new TextEncoder().encode('bench/key/000123');

export const experiment: Experiment = {
  about:
    'gRPC with its messages beside grpc-js and protobufjs: server under h2load, and client (--quick)',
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
