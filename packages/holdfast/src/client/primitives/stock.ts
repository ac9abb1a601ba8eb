/**
 * A stock is an inventory counter that never goes below zero. Each process reserves a share of the
 * units, and can then take from its share without contacting the backend, even while offline.
 *
 * The backend stores the number of free units and the size of each share, but it doesn't know how
 * much of a share was used. Reclaiming a lost process's share therefore takes two steps. First, a
 * newer token fences that process off from the resource that records used units. Then the used
 * units are counted at that resource.
 */

import type { StoredRecord } from '../../backend/contract.ts';
import { abortable } from '../../base/abort.ts';
import { backoff } from '../../base/backoff.ts';
import { toHex } from '../../base/bytes.ts';
import { parseObject } from '../../base/text.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import { checkName, reservedKey } from '../../model/names.ts';
import type { ClientContext } from '../context.ts';
import { hasTimedOut, type WaitOptions, withLimits } from '../limits.ts';
import { checkAmount, Share } from '../offline/share.ts';
import { type Commit, commit, type Transaction, transact } from './transact.ts';

/** A share, as the backend stores it. @beta */
export interface ShareRecord {
  readonly size: number;
  readonly holder: string;
  readonly host: string;
  /** When the share was reserved, in Unix milliseconds. */
  readonly sinceMs: number;
  /** True once `reclaim` has started, after which the size can't change. */
  readonly reclaimed?: boolean;
}

/** @beta */
export interface StockReport {
  /** How many units aren't reserved by any share. */
  readonly free: number;
  readonly shares: readonly (ShareRecord & { readonly id: string })[];
}

/** @beta */
export class Stock {
  readonly name: string;
  readonly #context: ClientContext;

  /** @internal */
  constructor(name: string, context: ClientContext) {
    this.name = checkName(name, context.namespace);
    this.#context = context;
  }

  /**
   * Adds units and returns how many are now free. Pass a negative number to remove free units. If
   * there aren't that many, this throws `not-acquired` and removes nothing.
   */
  add(amount: number, options: WaitOptions = {}): Promise<number> {
    return this.#transact(options, async (transaction) => {
      const free = parseFree(await transaction.get(this.#key()));
      const sum = free + amount;
      if (!Number.isSafeInteger(sum)) {
        throw invalidArgument(`The amount must be a whole number, but got ${amount}.`);
      }
      if (sum < 0) throw this.#tooFewError(free);
      transaction.put(this.#key(), String(sum));
      return sum;
    });
  }

  /**
   * Reserves a share of `size` units, or all the free units if there are fewer. The share stays
   * reserved until it's released or reclaimed, even if this process is paused, goes offline, or
   * exits.
   *
   * Throws `not-acquired` if no units are free. If the call fails with an `unknown` outcome, the
   * units are returned to the stock once the backend responds again, unless this client closes
   * first.
   */
  async share(size: number, options: WaitOptions = {}): Promise<Share> {
    checkAmount(size);
    const id = toHex(this.#context.random.bytes(8));
    return await withLimits(this.#context, options, async (signal) => {
      const backendId = await this.#backendId(signal);
      try {
        const opening = commit(
          this.#context,
          (transaction) => this.#open(transaction, id, size),
          signal,
        );
        return this.#describe(id, await opening, backendId);
      } catch (error) {
        if (HoldfastError.from(error).outcome === 'unknown') this.#returnLater(id).catch(() => {});
        throw error;
      }
    });
  }

  /**
   * Adds up to `amount` free units to a share, and returns how many units the share has left.
   * Throws `lock-lost` if the share was released or reclaimed.
   */
  async refill(share: Share, amount: number, options: WaitOptions = {}): Promise<number> {
    checkAmount(amount);
    return await withLimits(this.#context, options, (signal) =>
      this.#refill(share, amount, signal),
    );
  }

  /**
   * Returns a share's unused units to the stock. Before you call this, wait until all the units you
   * took have been recorded. You can't take from the share afterward, even if the call fails. If it
   * does fail, retry it.
   */
  async release(share: Share, options: WaitOptions = {}): Promise<void> {
    const id = this.#idOf(share);
    share.end();
    await this.#transact(options, (transaction) => this.#return(transaction, id, share.used));
  }

  /**
   * Takes back a lost process's share, and returns how many units were freed (0 if the share
   * doesn't exist).
   *
   * `countUsed` receives a grant, `fence`. It must pass that grant to the guard on the resource
   * where you record used units, which fences off the lost process. It must then return how many
   * units are recorded for this share.
   *
   * Throws `lock-lost` if another process is reclaiming the same share, and rethrows errors from
   * `countUsed`. If the call fails, retry it.
   */
  async reclaim(
    id: string,
    countUsed: (fence: Share) => number | Promise<number>,
    options: WaitOptions = {},
  ): Promise<number> {
    return await withLimits(this.#context, options, async (signal) => {
      const fence = await this.#fence(id, signal);
      if (!fence) return 0;
      const counting = abortable((async () => countUsed(fence))(), signal);
      const used = await counting.catch((error) => {
        // The outcome is unknown, because the share has already been fenced.
        if (!hasTimedOut(signal)) throw withOutcome(error, 'unknown');
        const text = 'Timed out counting the used units. Call `reclaim` again.';
        throw new HoldfastError('deadline-exceeded', text, { outcome: 'unknown' });
      });
      checkUsed(used, fence.size);
      const end = async (transaction: Transaction): Promise<number> => {
        const stored = await transaction.get(this.#key(id));
        if (stored?.version === fence.token) return await this.#end(transaction, id, used);
        const text = `Another process is reclaiming share ${id}, or has already reclaimed it.`;
        throw new HoldfastError('lock-lost', text);
      };
      const { result } = await commit(this.#context, end, signal).catch((error) => {
        throw withOutcome(error, 'unknown');
      });
      return result;
    });
  }

  /** Reads the free units and all shares. */
  async inspect(options: WaitOptions = {}): Promise<StockReport> {
    const { reader, namespace } = this.#context;
    const prefix = namespace + reservedKey('stock', this.name, '');
    const records = await withLimits(this.#context, options, (signal) =>
      reader.list(prefix, signal),
    );
    const ofShares = namespace + this.#key('');
    return {
      free: parseFree(records.find(({ key }) => key === namespace + this.#key())),
      shares: records
        .filter(({ key }) => key.startsWith(ofShares))
        .map((stored) => ({ id: stored.key.slice(ofShares.length), ...parseShare(stored)! })),
    };
  }

  /**
   * Returns the key for a share, or for the free units if there's no `id`. It's relative to the
   * namespace.
   */
  #key(id?: string): string {
    return reservedKey('stock', this.name, id === undefined ? 'free' : `share/${id}`);
  }

  #transact<T>(
    options: WaitOptions,
    callback: (transaction: Transaction) => Promise<T>,
  ): Promise<T> {
    return transact(this.#context, callback, options);
  }

  /** Stores a new share, and returns its record. */
  async #open(transaction: Transaction, id: string, sizeMax: number): Promise<ShareRecord> {
    const free = parseFree(await transaction.get(this.#key()));
    const size = Math.min(free, sizeMax);
    if (size === 0 && sizeMax > 0) throw this.#tooFewError(free);
    const { clock, identity } = this.#context;
    const { holder, host } = identity;
    const record: ShareRecord = { size, holder, host, sinceMs: clock.wall() };
    transaction.put(this.#key(), String(free - size));
    transaction.put(this.#key(id), JSON.stringify(record));
    return record;
  }

  /**
   * Gives back a share that may have been created but never reached the caller. The request that
   * creates it may still be in flight, but can't be applied after this client's next write. We
   * retry after any error until the client closes, because no other process knows that the share is
   * unused.
   */
  async #returnLater(id: string): Promise<void> {
    const callback = (transaction: Transaction): Promise<void> => this.#return(transaction, id, 0);
    await withLimits(this.#context, {}, async (signal) => {
      for (let attempt = 0; ; attempt++) {
        try {
          return await commit(this.#context, callback, signal);
        } catch {
          await backoff(this.#context, attempt, undefined, signal);
        }
      }
    });
  }

  async #backendId(signal: AbortSignal): Promise<string | undefined> {
    return (await this.#context.sessions.forWrite(signal)).backendId;
  }

  #describe(
    id: string,
    { result: { size }, version: token }: Commit<ShareRecord>,
    backendId: string | undefined,
  ): Share {
    const { namespace, identity } = this.#context;
    const lock = `${namespace}${this.name}/${id}`;
    return new Share({ lock, token, backendId, holder: identity.holder, size });
  }

  async #refill(share: Share, amount: number, signal: AbortSignal): Promise<number> {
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
    share.confirmSize((await commit(this.#context, grow, signal)).result);
    return share.left;
  }

  /** Marks the share as reclaimed, which freezes its size, and creates a newer token for its lock. */
  async #fence(id: string, signal: AbortSignal): Promise<Share | undefined> {
    const mark = async (transaction: Transaction): Promise<ShareRecord | undefined> => {
      const record = parseShare(await transaction.get(this.#key(id)));
      if (record) transaction.put(this.#key(id), JSON.stringify({ ...record, reclaimed: true }));
      return record;
    };
    const backendId = await this.#backendId(signal);
    const { result, version } = await commit(this.#context, mark, signal);
    if (!result) return undefined;
    const share = this.#describe(id, { result, version }, backendId);
    share.take(share.size);
    return share;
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
    // Don't go below zero. After a restore that lost a refill, `used` can exceed the stored size.
    transaction.put(this.#key(), String(Math.max(0, free + size - used)));
    transaction.delete(this.#key(id));
    return size - used;
  }

  #idOf(share: Share): string {
    const { namespace } = this.#context;
    if (share instanceof Share && share.lock === `${namespace}${this.name}/${share.id}`) {
      return share.id;
    }
    throw invalidArgument(`Expected a share of the stock "${this.name}".`);
  }

  #tooFewError(free: number): HoldfastError {
    const message = `Not enough stock in "${this.name}": ${free} units are free, and the rest are used or reserved in shares.`;
    return new HoldfastError('not-acquired', message);
  }
}

function parseFree(stored: StoredRecord | undefined): number {
  const free = stored ? Number(stored.value) : 0;
  if (Number.isSafeInteger(free) && free >= 0) return free;
  throw new HoldfastError(
    'corrupt',
    'The value stored for this stock is not a valid number of units.',
  );
}

function checkUsed(used: number, size: number): void {
  if (Number.isSafeInteger(used) && used >= 0 && used <= size) return;
  const text = `countUsed must return how many of this share's ${size} units were recorded as used, but got ${used}. If the backend was restored from a backup, return ${size} and remove the excess with \`add(-n)\`.`;
  throw new HoldfastError('invalid-argument', text, { outcome: 'unknown' });
}

function parseShare(stored: StoredRecord | undefined): ShareRecord | undefined {
  if (!stored) return undefined;
  const record = parseObject(stored.value);
  if (Number.isSafeInteger(record?.size)) return record as unknown as ShareRecord;
  throw new HoldfastError('corrupt', 'The record stored for this share is invalid.');
}
