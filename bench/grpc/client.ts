/**
 * Sends `Put`s on one connection and prints the calls per second.
 *
 * Arguments: `ours` or `grpc-js`, port, calls at once, milliseconds.
 */
import grpc from '@grpc/grpc-js';
import { KVService } from '../../packages/etcd/src/wire/messages/methods.ts';
import { GrpcClient } from '../../packages/etcd/src/wire/net/client/grpc-client.ts';
import { protobufJs } from '../../packages/etcd/test/messages/references.ts';
import { measureRate } from '../support/cycles.ts';

const [which, port, atOnce, forMs] = process.argv.slice(2);
const key = new TextEncoder().encode('bench/key/000123');
const value = new Uint8Array(64).fill(120);

function ours(): () => Promise<void> {
  const client = new GrpcClient({ port: Number(port), deadlineMs: 5_000 });
  return async () => {
    const answer = await client.unary(KVService.Put, { key, value });
    if (!answer.header?.revision) throw new Error('no revision');
  };
}

function grpcJs(): () => Promise<void> {
  const root = protobufJs();
  const requests = root.lookupType('etcdserverpb.PutRequest');
  const answers = root.lookupType('etcdserverpb.PutResponse');
  const client = new grpc.Client(`127.0.0.1:${port}`, grpc.credentials.createInsecure());
  const serialize = (message: object): Buffer => Buffer.from(requests.encode(message).finish());
  const deserialize = (bytes: Buffer): object => answers.decode(bytes);
  return () =>
    new Promise((resolve, reject) => {
      const options = { deadline: Date.now() + 5_000 };
      client.makeUnaryRequest(
        ...([KVService.Put.path, serialize, deserialize, { key, value }] as const),
        ...([new grpc.Metadata(), options] as const),
        (error: unknown, answer?: object) =>
          error || !answer ? reject(error ?? new Error('no answer')) : resolve(),
      );
    });
}

const call = which === 'ours' ? ours() : grpcJs();

// The first calls are slower.
await measureRate(call, Number(atOnce), 700);
const { perSecond } = await measureRate(call, Number(atOnce), Number(forMs));
console.log(Math.round(perSecond));
process.exit(0);
