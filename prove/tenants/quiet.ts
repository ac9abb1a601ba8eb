/** The quiet tenant, which renews its lease, takes its lock, and records the latency of both. */
import { type FileHandle, open } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { utf8 } from '../../src/base/bytes.ts';
import { LeaseService, LockService } from '../../src/wire/messages/methods.ts';
import type { GrpcClient } from '../../src/wire/net/client/grpc-client.ts';

/** Latencies in ms. */
export interface Waits {
  readonly renewal: number[];
  readonly lock: number[];
  /** Syncs of a separate file on the same disk, which show the latency of the disk itself. */
  readonly sync: number[];
}

/** With two limited requests in a cycle, the tenant stays below its own limit on any disk. */
const CYCLE_MS = 5;
const SYNC_EVERY = 10;
const BLOCK = Buffer.alloc(4_096);

export class QuietTenant {
  readonly #client: GrpcClient;
  readonly #directory: string;
  readonly #lease: bigint;
  readonly #renew: () => Promise<void>;

  static async open(client: GrpcClient, directory: string): Promise<QuietTenant> {
    const { ID } = await client.unary(LeaseService.LeaseGrant, { TTL: 600 });
    const stream = client.stream(LeaseService.LeaseKeepAlive);
    const answers = stream.responses()[Symbol.asyncIterator]();
    const renew = async (): Promise<void> => {
      stream.send({ ID });
      await answers.next();
    };
    return new QuietTenant(client, directory, { lease: ID, renew });
  }

  private constructor(
    client: GrpcClient,
    directory: string,
    { lease, renew }: { readonly lease: bigint; readonly renew: () => Promise<void> },
  ) {
    this.#client = client;
    this.#directory = directory;
    this.#lease = lease;
    this.#renew = renew;
  }

  /** Repeats cycles for `ms` milliseconds, and now and then syncs a separate file. */
  async work(ms: number, waits: Waits): Promise<void> {
    const file = await open(join(this.#directory, 'sync'), 'w');
    const until = performance.now() + ms;
    try {
      for (let cycle = 1; performance.now() < until; cycle++) {
        const began = performance.now();
        waits.renewal.push(await measure(this.#renew));
        waits.lock.push(await measure(() => this.#cycle()));
        if (cycle % SYNC_EVERY === 0) waits.sync.push(await measure(() => writeAndSync(file)));
        await pause(Math.max(0, CYCLE_MS - (performance.now() - began)));
      }
    } finally {
      await file.close();
    }
  }

  async #cycle(): Promise<void> {
    const { key } = await this.#client.unary(LockService.Lock, {
      name: utf8('chair'),
      lease: this.#lease,
    });
    await this.#client.unary(LockService.Unlock, { key });
  }
}

async function writeAndSync(file: FileHandle): Promise<void> {
  await file.write(BLOCK, 0, BLOCK.length);
  await file.datasync();
}

async function measure(work: () => Promise<unknown>): Promise<number> {
  const began = performance.now();
  await work();
  return performance.now() - began;
}
