/**
 * One client counts, pages and watches through a million keys and a hundred thousand revisions, as
 * fast as the server allows. Another client reads single keys and renews leases. The p99 latency of
 * its reads must stay within 5 ms or twice the latency without the long reads, and none of its
 * leases may expire.
 *
 * Control: an engine that does each long read in one piece.
 */
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { Context, Experiment, Report, Results } from '../scripts/experiment.ts';
import { utf8 } from '../src/base/bytes.ts';
import { KVService, LeaseService } from '../src/wire/messages/methods.ts';
import { GrpcClient } from '../src/wire/net/client/grpc-client.ts';
import { ask, quantile, startChild } from './support/child.ts';
import { runFirst } from './support/priority.ts';

export const experiment: Experiment = {
  about: 'long reads of one client do not delay the reads and renewals of another',
  run,
};

const KEYS_PER_PUT = 100;
const PUTS_AT_ONCE = 32;
const VALUE = new Uint8Array(100).fill(0x76);
const LEASES = 200;
const TTL_SECONDS = 2;
const RENEW_EVERY_MS = 500;
const READ_EVERY_MS = 2;
const P99_MS_MAX = 5;
const FACTOR_MAX = 2;

interface Extent {
  readonly keys: number;
  readonly revisions: number;
  readonly ms: number;
}

const SHORT: Extent = { keys: 100_000, revisions: 20_000, ms: 4_000 };
const LONG: Extent = { keys: 1_000_000, revisions: 100_000, ms: 30_000 };

async function run(context: Context): Promise<Report> {
  const extent = context.long ? LONG : SHORT;
  const results = await measure(context, 'in-slices', extent);
  const control = await measure(context, 'one-piece', { ...SHORT, ms: 4_000 });
  return {
    ok: isQuick(results) && results['leases that ended early'] === 0 && !isQuick(control),
    results,
    control: { what: 'each read in one piece', ...control },
  };
}

function isQuick(results: Results): boolean {
  const beside = Number(results['read ms, p99, beside the long reads']);
  return beside <= P99_MS_MAX || beside <= FACTOR_MAX * Number(results['read ms, p99, alone']);
}

async function measure(context: Context, mode: string, extent: Extent): Promise<Results> {
  const program = (name: string): URL => new URL(`./long-reads/${name}.ts`, import.meta.url);
  const directory = join(context.scratch, mode);
  const [server, port] = await startChild<number>(context, program('server'), [directory, mode]);
  const client = new GrpcClient({ port });
  const oldest = await fill(client, extent);
  context.log(`${mode}: ${extent.keys} keys and ${extent.revisions} revisions are there`);
  runFirst();
  const leases = await Leases.grant(client);
  const alone = await readFor(client, extent);
  const [reader] = await startChild(context, program('reader'), [String(port), String(oldest)]);
  const beside = await readFor(client, extent);
  const longReads = await ask<number>(reader, 'how many?');
  const ended = await leases.finish();
  client.destroy();
  reader.disconnect();
  server.disconnect();
  return {
    'read ms, p99, alone': Number(quantile(alone, 0.99).toFixed(2)),
    'read ms, p99, beside the long reads': Number(quantile(beside, 0.99).toFixed(2)),
    'read ms, longest, beside the long reads': Number(quantile(beside, 1).toFixed(2)),
    'long reads done': longReads,
    'leases that ended early': ended,
  };
}

/**
 * Fills the store. Returns the oldest revision for the long reads: all keys exist there, and all
 * changes follow.
 */
async function fill(client: GrpcClient, { keys, revisions }: Extent): Promise<number> {
  await atOnce(keys / KEYS_PER_PUT, async (put) => {
    const success = Array.from({ length: KEYS_PER_PUT }, (_, i) => ({
      requestPut: { key: keyOf(put * KEYS_PER_PUT + i), value: VALUE },
    }));
    await client.unary(KVService.Txn, { success });
  });
  const { header } = await client.unary(KVService.Range, { key: keyOf(0) });
  // A little fewer revisions than the server retains.
  await atOnce(revisions * 0.95, (put) =>
    client.unary(KVService.Put, { key: keyOf((put * 7) % keys), value: VALUE }),
  );
  return Number(header!.revision);
}

function keyOf(index: number): Uint8Array {
  return utf8(`key/${String(index).padStart(8, '0')}`);
}

async function atOnce(count: number, work: (index: number) => Promise<unknown>): Promise<void> {
  let next = 0;
  const worker = async (): Promise<void> => {
    while (next < count) await work(next++);
  };
  await Promise.all(Array.from({ length: PUTS_AT_ONCE }, worker));
}

/**
 * Starts a read every few milliseconds, also while earlier ones wait, and returns the duration of each. So a pause of
 * the server counts for all reads that it delays.
 */
async function readFor(client: GrpcClient, { keys, ms }: Extent): Promise<number[]> {
  const times: number[] = [];
  const reads: Promise<void>[] = [];
  const untilMs = performance.now() + ms;
  for (let index = 0; performance.now() < untilMs; index++) {
    const startMs = performance.now();
    const read = client.unary(KVService.Range, { key: keyOf((index * 13) % keys) });
    reads.push(read.then(() => void times.push(performance.now() - startMs)));
    await pause(READ_EVERY_MS);
  }
  await Promise.all(reads);
  return times;
}

/** Renews leases in time and counts those that expire nevertheless. */
class Leases {
  readonly #client: GrpcClient;
  readonly #ids: readonly bigint[];
  readonly #renewing: Promise<void>;
  #isOver = false;

  static async grant(client: GrpcClient): Promise<Leases> {
    const grant = (): Promise<{ ID: bigint }> =>
      client.unary(LeaseService.LeaseGrant, { TTL: TTL_SECONDS });
    const granted = await Promise.all(Array.from({ length: LEASES }, grant));
    return new Leases(
      client,
      granted.map(({ ID }) => ID),
    );
  }

  private constructor(client: GrpcClient, ids: readonly bigint[]) {
    this.#client = client;
    this.#ids = ids;
    this.#renewing = this.#renew();
  }

  async #renew(): Promise<void> {
    const stream = this.#client.stream(LeaseService.LeaseKeepAlive);
    const answers = stream.responses()[Symbol.asyncIterator]();
    while (!this.#isOver) {
      for (const ID of this.#ids) stream.send({ ID });
      for (const _ of this.#ids) await answers.next();
      await pause(RENEW_EVERY_MS);
    }
    stream.cancel();
  }

  /** Stops the renewals and returns how many leases have expired. */
  async finish(): Promise<number> {
    this.#isOver = true;
    await this.#renewing;
    const { leases } = await this.#client.unary(LeaseService.LeaseLeases, {});
    const alive = new Set(leases.map(({ ID }) => ID));
    return this.#ids.filter((id) => !alive.has(id)).length;
  }
}
