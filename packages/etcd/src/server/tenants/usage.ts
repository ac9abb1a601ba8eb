/**
 * Counts the keys and bytes under a prefix by reading them once and then watching for changes. A
 * write reserves its space during the quota check, so concurrent writes can't add up to more than
 * the limit. Near the limit, writes run one at a time, because that's the only way to know which
 * values they replace.
 */
import {
  type Bytes,
  binaryString,
  ConcurrencyLimit,
  concatBytes,
  type Deferred,
  deferred,
  fromBinaryString,
  SerialQueue,
} from 'holdfast/internal';
import type { Kv } from '../../kv/contract.ts';
import { prefixRange } from '../../kv/model/range.ts';
import type { Header, Revision, TxnRequest } from '../../kv/model/transaction.ts';
import type { Event, Watch } from '../../kv/model/watch/watch.ts';

/** What a write adds. Negative if it frees space. */
export interface Growth {
  readonly keys: number;
  readonly bytes: number;
}

export interface UsageLimits {
  readonly keys?: number | undefined;
  readonly bytes?: number | undefined;
}

/** Returns the size of a key and its value, or undefined if the key does not exist. */
export type SizeOf = (key: Bytes) => number | undefined;

const SIZES_READ_AT_ONCE = 4;
const PAGE = 1_000;

/** Returns the most that either branch of a transaction can add. */
export function growthOf(request: TxnRequest, sizeOf: SizeOf): Growth {
  const branch = (operations: TxnRequest['success'] = []): Growth => {
    let [keys, bytes] = [0, 0];
    for (const operation of operations) {
      if (operation.type === 'put') {
        const before = sizeOf(operation.key);
        // A put with `ignoreValue` keeps the value of an existing key, and fails for a missing key.
        if (operation.ignoreValue && before !== undefined) continue;
        keys += before === undefined ? 1 : 0;
        bytes += operation.key.length + (operation.value?.length ?? 0) - (before ?? 0);
      }
      if (operation.type !== 'txn') continue;
      const inner = growthOf(operation, sizeOf);
      keys += inner.keys;
      bytes += inner.bytes;
    }
    return { keys, bytes };
  };
  const [success, failure] = [branch(request.success), branch(request.failure)];
  return {
    keys: Math.max(success.keys, failure.keys),
    bytes: Math.max(success.bytes, failure.bytes),
  };
}

interface Reservation extends Growth {
  /** Revision of the write. The reservation ends when the watch has reached it. */
  writtenAt: Revision | undefined;
  readonly ended: Deferred<void>;
}

export class Usage {
  #keys = 0;
  #bytes = 0;
  readonly #reserved = new Set<Reservation>();
  readonly #alone = new SerialQueue();
  readonly #kv: Kv;
  readonly #prefix: Bytes;
  #following: Promise<void> | undefined;
  #watch: Watch | undefined;
  /** All changes up to this revision are counted. */
  #countedRevision: Revision = 0;

  constructor(kv: Kv, prefix: Bytes) {
    this.#kv = kv;
    this.#prefix = prefix;
  }

  /** Resolves when all keys are counted. After a failure, the next call tries again. */
  follow(): Promise<void> {
    this.#following ??= this.#start().catch((error: unknown) => {
      this.#following = undefined;
      this.#stopCounting();
      throw error;
    });
    return this.#following;
  }

  /** Reserves room for a write. Returns undefined if there is none. Call `follow` before. */
  reserve(growth: Growth, limits: UsageLimits): Reservation | undefined {
    let [keys, bytes] = [this.#keys + growth.keys, this.#bytes + growth.bytes];
    for (const other of this.#reserved) {
      keys += other.keys;
      bytes += other.bytes;
    }
    const { keys: keysMax = keys, bytes: bytesMax = bytes } = limits;
    return keys <= keysMax && bytes <= bytesMax ? this.#add(growth) : undefined;
  }

  /**
   * Runs a write that fits only if it replaces existing values. The write begins when all earlier writes are counted.
   * Until it is counted itself, it reserves as much room as if it replaced nothing. So no other write can use the room
   * of the replaced values, even if they are deleted first.
   */
  runAlone<T extends { readonly header: Header }>(
    growthMax: Growth,
    work: () => Promise<T>,
    wrote: (result: T) => boolean,
  ): Promise<T> {
    return this.#alone.next(() => {
      const earlier = [...this.#reserved];
      const inTurn = async (): Promise<T> => {
        for (const { ended } of earlier) await ended.promise;
        await this.follow();
        return work();
      };
      return this.spend(this.#add(growthMax), inTurn, wrote);
    });
  }

  /** Whether a write stays within the limits, or adds nothing. Call it in `runAlone`. */
  async hasRoomFor(request: TxnRequest, limits: UsageLimits): Promise<boolean> {
    // Capture the totals before reading the sizes. If a key is deleted in between, we overestimate
    // instead of underestimating.
    const [keys, bytes] = [this.#keys, this.#bytes];
    const growth = growthOf(request, await this.#sizesFor(request));
    const fits = (adds: number, before: number, limit = Number.POSITIVE_INFINITY): boolean =>
      adds <= 0 || before + adds <= limit;
    return fits(growth.keys, keys, limits.keys) && fits(growth.bytes, bytes, limits.bytes);
  }

  /** Runs the write that has reserved room. `wrote` returns whether it changed anything. */
  async spend<T extends { readonly header: Header }>(
    reservation: Reservation,
    work: () => Promise<T>,
    wrote: (result: T) => boolean = () => true,
  ): Promise<T> {
    let isPending = false;
    try {
      const result = await work();
      reservation.writtenAt = result.header.revision;
      isPending = wrote(result) && result.header.revision > this.#countedRevision;
      return result;
    } finally {
      if (!isPending) this.#end(reservation);
    }
  }

  async close(): Promise<void> {
    await this.#watch?.close();
  }

  #add({ keys, bytes }: Growth): Reservation {
    const reservation = { keys, bytes, writtenAt: undefined, ended: deferred<void>() };
    this.#reserved.add(reservation);
    return reservation;
  }

  #end(reservation: Reservation): void {
    this.#reserved.delete(reservation);
    reservation.ended.resolve();
  }

  /** Reads the present sizes of the keys that a transaction puts. */
  async #sizesFor(request: TxnRequest): Promise<SizeOf> {
    const sizes = new Map<string, number | undefined>();
    growthOf(request, (key) => void sizes.set(binaryString(key), undefined));
    const readSize = async (name: string): Promise<void> => {
      const key = concatBytes(this.#prefix, fromBinaryString(name));
      const { kvs } = await this.#kv.range({ key });
      if (kvs[0]) sizes.set(name, this.#sizeOf(kvs[0]));
    };
    // Each read copies a value, and a transaction can name thousands.
    const limit = new ConcurrencyLimit(SIZES_READ_AT_ONCE);
    await Promise.all([...sizes.keys()].map((name) => limit.run(() => readSize(name))));
    return (key) => sizes.get(binaryString(key));
  }

  async #start(): Promise<void> {
    this.#countedRevision = 0;
    const range = prefixRange(this.#prefix);
    let [keys, bytes, revision, key] = [0, 0, 0, range.key];
    for (let more = true; more; ) {
      const page = await this.#kv.range({ ...range, key, revision, limit: PAGE });
      revision ||= page.header.revision;
      for (const kv of page.kvs) {
        keys++;
        bytes += this.#sizeOf(kv);
      }
      const last = page.kvs.at(-1);
      if (last) key = concatBytes(last.key, Uint8Array.of(0));
      more = page.more && last !== undefined;
    }
    [this.#keys, this.#bytes] = [keys, bytes];
    this.#advanceTo(revision);
    const watch = this.#kv.watch({ ...range, startRevision: revision + 1, prevKv: true });
    this.#watch = watch;
    void this.#read(watch);
  }

  /** If the watch fails, the count may be wrong, so the next write starts a new count. */
  async #read(watch: Watch): Promise<void> {
    try {
      for await (const { events, header } of watch) {
        for (const event of events) this.#apply(event);
        this.#advanceTo(header.revision);
      }
    } catch {
      this.#following = undefined;
    }
    this.#stopCounting();
    await watch.close();
  }

  /** Ends the reservations of all answered writes, because the next count includes them. */
  #stopCounting(): void {
    this.#advanceTo(Number.POSITIVE_INFINITY);
  }

  #advanceTo(revision: Revision): void {
    this.#countedRevision = revision;
    for (const reservation of this.#reserved) {
      const { writtenAt } = reservation;
      if (writtenAt !== undefined && writtenAt <= revision) this.#end(reservation);
    }
  }

  #apply({ type, kv, prevKv }: Event): void {
    if (prevKv) {
      this.#keys--;
      this.#bytes -= this.#sizeOf(prevKv);
    }
    if (type !== 'put') return;
    this.#keys++;
    this.#bytes += this.#sizeOf(kv);
  }

  #sizeOf({ key, value }: { readonly key: Bytes; readonly value: Bytes }): number {
    return key.length - this.#prefix.length + value.length;
  }
}
