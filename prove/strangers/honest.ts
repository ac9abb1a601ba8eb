/**
 * An honest client that reads, writes durably, renews a lease and sends requests of 100 KB. A
 * message asks it to measure for a number of milliseconds. It answers with the latencies of each
 * kind of request and the number of failures.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { utf8 } from '../../src/base/bytes.ts';
import { CompareTarget } from '../../src/wire/messages/gen/rpc.ts';
import { KVService, LeaseService } from '../../src/wire/messages/methods.ts';
import { GrpcClient } from '../../src/wire/net/client/grpc-client.ts';
import { runFirst } from '../support/priority.ts';

const [port = '', token = ''] = process.argv.slice(2);
const PAUSE_MS = 3;
const LARGE = new Uint8Array(100_000);
/**
 * The comparison fails, so the value is never written. Stored values would distort the measured
 * memory.
 */
const LARGE_REQUEST = {
  compare: [{ key: utf8('nothing'), target: CompareTarget.VERSION, version: 1 }],
  success: [{ requestPut: { key: utf8('honest'), value: LARGE } }],
};

runFirst();
const client = new GrpcClient({ port: Number(port), metadata: [['token', token]] });

export interface Measurement {
  /** The latencies in ms, by kind of request. */
  readonly times: Readonly<Record<string, readonly number[]>>;
  readonly failures: number;
}

let lease = 0n;
const renewals = client.stream(LeaseService.LeaseKeepAlive);
const renewed = renewals.responses()[Symbol.asyncIterator]();

const KINDS: Readonly<Record<string, () => Promise<unknown>>> = {
  read: () => client.unary(KVService.Range, { key: utf8('key/00000007') }),
  write: () => client.unary(KVService.Put, { key: utf8('honest/small'), value: utf8('x') }),
  '100 KB': () => client.unary(KVService.Txn, LARGE_REQUEST),
  renewal: async () => {
    renewals.send({ ID: lease });
    const { value } = await renewed.next();
    if (!value || Number(value.TTL) === 0) throw new Error('the lease has ended');
  },
};

async function measure(ms: number): Promise<Measurement> {
  // The last one may have ended between two measurements.
  lease = (await client.unary(LeaseService.LeaseGrant, { TTL: 10 })).ID;
  const untilMs = performance.now() + ms;
  let failures = 0;
  const repeat = async ([kind, work]: [string, () => Promise<unknown>]): Promise<
    [string, number[]]
  > => {
    const times: number[] = [];
    while (performance.now() < untilMs) {
      const startMs = performance.now();
      await work().catch(() => failures++);
      times.push(performance.now() - startMs);
      await pause(PAUSE_MS);
    }
    return [kind, times];
  };
  const times = Object.fromEntries(await Promise.all(Object.entries(KINDS).map(repeat)));
  return { times, failures };
}

process.on('disconnect', () => process.exit());
process.on('message', (ms: string) => {
  void measure(Number(ms)).then((measured) => process.send?.(measured));
});
process.send?.('ready');
