/**
 * A stock: a counter that never falls below zero. It hands out its units in shares, and a process takes from its own share
 * without asking the authority, also offline.
 *
 * The authority stores the number of free units and the size of each share. It does not know how many units of a share
 * are used. So a share of a lost process is taken back in two steps: first a newer token fences the process off from
 * the resource that records used units, and then the units are counted there.
 */
import { backOff } from '../../base/backoff.ts';
import { type Bytes, text, toHex } from '../../base/bytes.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import { prefixRange } from '../../kv/model/range.ts';
import { tokenAt } from '../../model/token.ts';
import type { KeyValue, Operation, Revision } from '../../kv/model/transaction.ts';
import { checkAmount, Share } from '../offline/share.ts';
import { parseRecord } from './authority/authority.ts';
import { checkName, reservedKey } from '../../engine/etcd/keys.ts';
import { type ClientContext, readWithRetry, withSession, withWaitOptions } from '../context.ts';
import type { Interruption, WaitOptions } from '../limits.ts';
import { type Commit, commitWithin, type Transaction, transactWithin } from './transact.ts';

/** A share, as the authority stores it. */
export interface ShareRecord {
  readonly size: number;
  readonly holder: string;
  readonly host: string;
  /** When it was handed out, in milliseconds since 1970. */
  readonly sinceMs: number;
  /** `reclaim` has begun, so the size can no longer change. */
  readonly reclaimed?: boolean;
}

export interface StockReport {
  /** The units that are in no share. */
  readonly free: number;
  readonly shares: readonly (ShareRecord & { readonly id: string })[];
}

export class Stock {
  readonly name: string;
  readonly #context: ClientContext;

  /** @internal */
  constructor(name: string, context: ClientContext) {
    this.name = checkName(name, context.authority.namespace);
    this.#context = context;
  }

  /**
   * Adds units, and returns how many are free. A negative number removes free units. Errors: `not-acquired` if fewer are free;
   * nothing is removed then.
   */
  add(amount: number, options: WaitOptions = {}): Promise<number> {
    return this.#transact(options, async (transaction) => {
      const free = parseFree(await transaction.get(this.#key()));
      const sum = free + amount;
      if (!Number.isSafeInteger(sum)) {
        throw invalidArgument(`expected a whole number, got ${amount}`);
      }
      if (sum < 0) throw this.#tooFewError(free);
      transaction.put(this.#key(), String(sum));
      return sum;
    });
  }

  /**
   * Hands out a share with `size` units, or with all free ones if there are fewer. It stays with this process until it is
   * released or reclaimed, however long the process is paused, offline or ended. Errors: `not-acquired` if no unit is free.
   * With the outcome `unknown`, the units are returned when the authority answers again, unless this client closes before.
   */
  async share(size: number, options: WaitOptions = {}): Promise<Share> {
    checkAmount(size);
    const id = toHex(this.#context.authority.random.bytes(8));
    return await withWaitOptions(this.#context, options, async (interruption) => {
      const authorityName = await this.#authorityName(interruption);
      try {
        const opening = commitWithin(
          this.#context,
          (transaction) => this.#open(transaction, id, size),
          interruption,
        );
        return this.#describe(id, await opening, authorityName);
      } catch (error) {
        if (interruption.hasUnknownWrite) this.#returnLater(id).catch(() => {});
        throw error;
      }
    });
  }

  /**
   * Adds up to `amount` free units to a share, and returns how many units are left in it. Errors: `grant-lost` if the share
   * was released or reclaimed.
   */
  async refill(share: Share, amount: number, options: WaitOptions = {}): Promise<number> {
    checkAmount(amount);
    return await withWaitOptions(this.#context, options, (interruption) =>
      this.#refill(share, amount, interruption),
    );
  }

  /**
   * Returns what is left of a share to the stock. Wait until all taken units are recorded before you call this. Nothing
   * can be taken from the share afterwards, even if the call fails. If it fails, call it again.
   */
  async release(share: Share, options: WaitOptions = {}): Promise<void> {
    const id = this.#idOf(share);
    share.end();
    await this.#transact(options, (transaction) => this.#return(transaction, id, share.used));
  }

  /**
   * Takes back the share of a lost process, and returns how many units come back: 0 if there is no such share.
   *
   * `countUsed` must present the grant `fence` to the guard of the resource that records used units, and return how
   * many are recorded under this share. From then on the guard refuses the lost process. If the call fails, call it
   * again. Errors: `grant-lost` if another process reclaims the same share; any error of `countUsed`.
   */
  async reclaim(
    id: string,
    countUsed: (fence: Share) => number | Promise<number>,
    options: WaitOptions = {},
  ): Promise<number> {
    return await withWaitOptions(this.#context, options, async (interruption) => {
      const fence = await this.#fence(id, interruption);
      if (!fence) return 0;
      const counting = interruption.race((async () => countUsed(fence.share))());
      const used = await counting.catch((error) => {
        // The share is fenced already.
        if (!interruption.timedOut) throw withOutcome(error, 'unknown');
        const text = 'counting the used units took too long: call `reclaim` again';
        throw new HoldfastError('deadline-exceeded', text, { outcome: 'unknown' });
      });
      checkUsed(used, fence.share.size);
      const end = async (transaction: Transaction): Promise<number> => {
        const kv = await transaction.get(this.#key(id));
        if (kv?.modRevision === fence.revision) return await this.#end(transaction, id, used);
        const text = `another process takes back the share ${id}, or has done so`;
        throw new HoldfastError('grant-lost', text);
      };
      return await transactWithin(this.#context, end, interruption).catch((error) => {
        throw withOutcome(error, 'unknown');
      });
    });
  }

  /** Reads the free units and all shares. */
  async inspect(options?: WaitOptions): Promise<StockReport> {
    const { engine, namespace } = this.#context.authority;
    const prefix = reservedKey(namespace, 'stock', this.name, '');
    const success: Operation[] = [
      { type: 'range', key: reservedKey(namespace, 'stock', this.name) },
      { type: 'range', ...prefixRange(prefix) },
    ];
    const { results } = await readWithRetry(this.#context, () => engine.txn({ success }), options);
    const [free = [], shares = []] = results.map((one) => (one.type === 'range' ? one.kvs : []));
    return {
      free: parseFree(free[0]),
      shares: shares.map((kv) => ({
        id: text(kv.key.subarray(prefix.length)),
        ...parseShare(kv)!,
      })),
    };
  }

  /** Relative to the namespace: the key of the free units, or of a share. */
  #key(id?: string): Bytes {
    return reservedKey('', 'stock', this.name, id);
  }

  #transact<T>(options: WaitOptions, work: (transaction: Transaction) => Promise<T>): Promise<T> {
    return withWaitOptions(this.#context, options, (interruption) =>
      transactWithin(this.#context, work, interruption),
    );
  }

  /** Stores a new share, and returns its record. */
  async #open(transaction: Transaction, id: string, sizeMax: number): Promise<ShareRecord> {
    const free = parseFree(await transaction.get(this.#key()));
    const size = Math.min(free, sizeMax);
    if (size === 0 && sizeMax > 0) throw this.#tooFewError(free);
    const { authority, identity } = this.#context;
    const { holder, host } = identity;
    const record: ShareRecord = { size, holder, host, sinceMs: authority.clock.wall() };
    transaction.put(this.#key(), String(free - size));
    transaction.put(this.#key(id), JSON.stringify(record));
    return record;
  }

  /**
   * Returns the units of a share that no caller got. The request that creates the share may still arrive, but not after
   * the next write of this client. Repeats this after any error until the client closes, because no other process knows
   * that the share is unused.
   */
  async #returnLater(id: string): Promise<void> {
    const work = (transaction: Transaction): Promise<void> => this.#return(transaction, id, 0);
    await withWaitOptions(this.#context, {}, async (interruption) => {
      for (let attempt = 0; ; attempt++) {
        try {
          return await transactWithin(this.#context, work, interruption);
        } catch {
          await interruption.race(backOff(this.#context.authority, attempt));
        }
      }
    });
  }

  #authorityName(interruption: Interruption): Promise<string | undefined> {
    return withSession(this.#context, { runsWhileUnhealthy: true }, interruption, (session) =>
      Promise.resolve(session.authorityName),
    );
  }

  #describe(
    id: string,
    { result: { size }, applied }: Commit<ShareRecord>,
    authorityName: string | undefined,
  ): Share {
    const { authority, identity } = this.#context;
    const { header, revision } = applied!;
    const token = tokenAt(header, revision);
    const lock = `${authority.namespace}${this.name}/${id}`;
    return new Share({ lock, token, authorityName, holder: identity.holder, size });
  }

  async #refill(share: Share, amount: number, interruption: Interruption): Promise<number> {
    const key = this.#key(this.#idOf(share));
    share.ensureHeld();
    const grow = async (transaction: Transaction): Promise<number> => {
      const record = parseShare(await transaction.get(key));
      if (!record || record.reclaimed) {
        share.end();
        share.ensureHeld();
      }
      const free = parseFree(await transaction.get(this.#key()));
      const more = Math.min(free, amount);
      const size = record!.size + more;
      transaction.put(this.#key(), String(free - more));
      transaction.put(key, JSON.stringify({ ...record, size }));
      return size;
    };
    share.confirmSize(await transactWithin(this.#context, grow, interruption));
    return share.left;
  }

  /** Marks the share as reclaimed, which freezes its size, and creates a newer token for its lock. */
  async #fence(
    id: string,
    interruption: Interruption,
  ): Promise<{ readonly share: Share; readonly revision: Revision } | undefined> {
    const mark = async (transaction: Transaction): Promise<ShareRecord | undefined> => {
      const record = parseShare(await transaction.get(this.#key(id)));
      if (record) transaction.put(this.#key(id), JSON.stringify({ ...record, reclaimed: true }));
      return record;
    };
    const authorityName = await this.#authorityName(interruption);
    const { result, applied } = await commitWithin(this.#context, mark, interruption);
    if (!result) return undefined;
    const share = this.#describe(id, { result, applied }, authorityName);
    share.take(share.size);
    return { share, revision: applied!.revision };
  }

  /** Skips a share that was or is being reclaimed, because `reclaim` counts its used units at the resource. */
  async #return(transaction: Transaction, id: string, used: number): Promise<void> {
    const record = parseShare(await transaction.get(this.#key(id)));
    if (record && !record.reclaimed) await this.#end(transaction, id, used);
  }

  /** Deletes a share, and returns how many of its units became free. */
  async #end(transaction: Transaction, id: string, used: number): Promise<number> {
    const { size } = parseShare(await transaction.get(this.#key(id)))!;
    const free = parseFree(await transaction.get(this.#key()));
    // An authority that was restored from a backup may have lost a refill, and count used units as free.
    transaction.put(this.#key(), String(Math.max(0, free + size - used)));
    transaction.delete(this.#key(id));
    return size - used;
  }

  #idOf(share: Share): string {
    const { namespace } = this.#context.authority;
    if (share instanceof Share && share.lock === `${namespace}${this.name}/${share.id}`) {
      return share.id;
    }
    throw invalidArgument(`expected a share of "${this.name}"`);
  }

  #tooFewError(free: number): HoldfastError {
    const message = `"${this.name}": ${free} units are free, the others are in shares or used`;
    return new HoldfastError('not-acquired', message);
  }
}

function parseFree(kv: KeyValue | undefined): number {
  const free = kv ? Number(text(kv.value)) : 0;
  if (Number.isSafeInteger(free) && free >= 0) return free;
  throw new HoldfastError('corrupt', 'the key of this stock contains no number of units');
}

function checkUsed(used: number, size: number): void {
  if (Number.isSafeInteger(used) && used >= 0 && used <= size) return;
  const text = `expected the number of units that were recorded under this share of ${size}, got ${used}. If the authority was restored from a backup, return ${size}, and remove the others with \`add(-n)\``;
  throw new HoldfastError('invalid-argument', text, { outcome: 'unknown' });
}

function parseShare(kv: KeyValue | undefined): ShareRecord | undefined {
  if (!kv) return undefined;
  const record = parseRecord(kv.value);
  if (Number.isSafeInteger(record?.size)) return record as unknown as ShareRecord;
  throw new HoldfastError('corrupt', 'the key of this share contains no record of it');
}
