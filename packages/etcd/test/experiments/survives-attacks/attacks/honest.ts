/**
 * A well-behaved client that reads, writes durably, acquires a lock, sends 100 KB requests, and
 * renews a short lease. An IPC message tells it how many milliseconds to run. It never retries a
 * request.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { quantile } from '../../../../../../test/experiments/support/child.ts';
import { runFirst } from '../../../../../../test/experiments/support/priority.ts';
import { utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { CompareTarget } from '../../../../src/wire/messages/gen/rpc.ts';
import { KVService, LeaseService, LockService } from '../../../../src/wire/messages/methods.ts';
import { GrpcClient } from '../../../../src/wire/net/client/grpc-client.ts';

export interface Measurement {
  /** By kind of request. */
  readonly p99Ms: Readonly<Record<string, number>>;
  readonly requests: number;
  readonly failures: readonly string[];
  readonly hasLeaseEnded: boolean;
}

const [port = '', token = ''] = process.argv.slice(2);
const PAUSE_MS = 5;
/** Shorter than each attack. */
const TTL_SECONDS = 2;
const DEADLINE = { deadlineMs: 5_000 };
const KEY = utf8('honest');
/** The comparison fails, so the value is never written. Stored values would distort the measured memory. */
const LARGE_REQUEST = {
  compare: [{ key: utf8('nothing'), target: CompareTarget.VERSION, version: 1 }],
  success: [{ requestPut: { key: KEY, value: new Uint8Array(100_000) } }],
};

runFirst();
const client = new GrpcClient({ port: Number(port), metadata: [['token', token]] });

async function measure(ms: number): Promise<Measurement> {
  const { ID } = await client.unary(LeaseService.LeaseGrant, { TTL: TTL_SECONDS }, DEADLINE);
  const renewals = client.stream(LeaseService.LeaseKeepAlive, {
    deadlineMs: ms + DEADLINE.deadlineMs,
  });
  const renewed = renewals.responses()[Symbol.asyncIterator]();
  let hasLeaseEnded = false;
  const kinds: Record<string, () => Promise<unknown>> = {
    read: () => client.unary(KVService.Range, { key: KEY }, DEADLINE),
    write: () => client.unary(KVService.Put, { key: KEY, value: KEY }, DEADLINE),
    '100 KB': () => client.unary(KVService.Txn, LARGE_REQUEST, DEADLINE),
    async 'lock and unlock'() {
      const { key } = await client.unary(LockService.Lock, { name: KEY, lease: ID }, DEADLINE);
      await client.unary(LockService.Unlock, { key }, DEADLINE);
    },
    async renewal() {
      renewals.send({ ID });
      if (!(await renewed.next()).value?.TTL) hasLeaseEnded = true;
    },
  };
  const untilMs = performance.now() + ms;
  const failures: string[] = [];
  let requests = 0;
  const repeat = async (kind: string): Promise<[string, number]> => {
    const times: number[] = [];
    for (; performance.now() < untilMs; requests++) {
      const startMs = performance.now();
      await kinds[kind]!().catch((error: Error) => failures.push(`${kind}: ${error.message}`));
      times.push(performance.now() - startMs);
      await pause(PAUSE_MS);
    }
    return [kind, quantile(times, 0.99)];
  };
  const p99Ms = Object.fromEntries(await Promise.all(Object.keys(kinds).map(repeat)));
  renewals.cancel();
  return { p99Ms, requests, failures, hasLeaseEnded };
}

/** A full store refuses the lease with which a measurement begins. */
function withoutLease({ message }: Error): Measurement {
  return { p99Ms: {}, requests: 1, failures: [`lease: ${message}`], hasLeaseEnded: false };
}

process.on('disconnect', () => process.exit());
process.on('message', async (ms: string) =>
  process.send?.(await measure(Number(ms)).catch(withoutLease)),
);
process.send?.('ready');
