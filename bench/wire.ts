/**
 * Compares our HTTP/2 transport with node:http2 and grpc-js. Each server runs in its own process
 * and echoes a small gRPC-style call under h2load. Our client and the grpc-js client are measured
 * against the same server.
 */
import { join } from 'node:path';
import type { Experiment } from '../scripts/experiment.ts';
import { compareGrpc } from './support/compare-grpc.ts';

export const experiment: Experiment = {
  about:
    'compares our HTTP/2 server with node:http2 and grpc-js, and our client with grpc-js (--quick)',
  needs: { h2load: 'nghttp2-client' },
  run: (context) =>
    compareGrpc(context, {
      folder: join(import.meta.dirname, 'wire'),
      path: '/echo.Echo/Unary',
      message: Uint8Array.of(0, 0, 0, 0, 15, ...new Uint8Array(15).fill(7)),
      unit: 'calls',
      others: { 'node:http2': { '1×64': 4, '10×32': 6 }, 'grpc-js': {} },
    }),
};
