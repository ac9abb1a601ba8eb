/**
 * Sends small unary calls on one connection and prints the calls per second.
 *
 * Arguments: `ours` or `grpc-js`, port, calls at once, milliseconds.
 */
import grpc from '@grpc/grpc-js';
import { clientHeaders } from '../../packages/etcd/src/wire/grpc/request.ts';
import { headerValue } from '../../packages/etcd/src/wire/http2/headers.ts';
import { connect } from '../../packages/etcd/src/wire/net/client/client.ts';
import { deferred } from '../../packages/holdfast/src/base/deferred.ts';
import { measureRate } from '../support/cycles.ts';

const PATH = '/echo.Echo/Unary';
const MESSAGE = new Uint8Array(15).fill(7);
const [which, port, atOnce, forMs] = process.argv.slice(2);

async function ours(): Promise<() => Promise<void>> {
  const session = await connect({ port: Number(port) });
  const headers = clientHeaders({ path: PATH, scheme: 'http', authority: 'localhost' });
  return () => {
    const done = deferred<void>();
    let received = 0;
    const call = session.request(headers, {
      onHeaders: () => {},
      onData: (bytes) => {
        received += bytes.length;
      },
      onTrailers: (trailers) => {
        const status = headerValue(trailers, 'grpc-status');
        if (status === '0' && received === MESSAGE.length + 5) done.resolve();
        else done.reject(new Error(`status ${status}, ${received} bytes`));
      },
      onFailed: (error) => done.reject(error),
    });
    const frame = new Uint8Array(5 + MESSAGE.length);
    frame[4] = MESSAGE.length;
    frame.set(MESSAGE, 5);
    call.sendData(frame, true);
    return done.promise;
  };
}

function grpcJs(): () => Promise<void> {
  const client = new grpc.Client(`127.0.0.1:${port}`, grpc.credentials.createInsecure());
  const same = (value: Buffer): Buffer => value;
  const message = Buffer.from(MESSAGE);
  return () =>
    new Promise((resolve, reject) =>
      client.makeUnaryRequest(PATH, same, same, message, (error) =>
        error ? reject(error) : resolve(),
      ),
    );
}

const call = which === 'ours' ? await ours() : grpcJs();

// The first calls are slower.
await measureRate(call, Number(atOnce), 700);
const { perSecond } = await measureRate(call, Number(atOnce), Number(forMs));
console.log(Math.round(perSecond));
process.exit(0);
