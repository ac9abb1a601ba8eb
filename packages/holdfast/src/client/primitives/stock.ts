/**
 * A stock: a counter that never falls below zero. It hands out its units in shares, and a process takes from its own share
 * without asking the backend, also offline.
 *
 * The backend stores the number of free units and the size of each share. It does not know how many units of a share
 * are used. So a share of a lost process is taken back in two steps: first a newer token fences the process off from
 * the resource that records used units, and then the units are counted there.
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
  /** When it was handed out, in milliseconds since 1970. */
  readonly sinceMs: number;
  /** `reclaim` has begun, so the size can no longer change. */
  readonly reclaimed?: boolean;
}

/** @beta */
export interface StockReport {
  /** The units that are in no share. */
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
   * With the outcome `unknown`, the units are returned when the backend answers again, unless this client closes before.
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
   * Adds up to `amount` free units to a share, and returns how many units are left in it. Errors: `lock-lost` if the share
   * was released or reclaimed.
   */
  async refill(share: Share, amount: number, options: WaitOptions = {}): Promise<number> {
    checkAmount(amount);
    return await withLimits(this.#context, options, (signal) =>
      this.#refill(share, amount, signal),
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
   * again. Errors: `lock-lost` if another process reclaims the same share; any error of `countUsed`.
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
        // The share is fenced already.
        if (!hasTimedOut(signal)) throw withOutcome(error, 'unknown');
        const text = 'counting the used units took too long: call `reclaim` again';
        throw new HoldfastError('deadline-exceeded', text, { outcome: 'unknown' });
      });
      checkUsed(used, fence.size);
      const end = async (transaction: Transaction): Promise<number> => {
        const stored = await transaction.get(this.#key(id));
        if (stored?.version === fence.token) return await this.#end(transaction, id, used);
        const text = `another process takes back the share ${id}, or has done so`;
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

  /** Relative to the namespace: the key of the free units, or of a share. */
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
   * Returns the units of a share that no caller got. The request that creates the share may still arrive, but not after
   * the next write of this client. Repeats this after any error until the client closes, because no other process knows
   * that the share is unused.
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
    // A backend that was restored from a backup may have lost a refill, and count used units as free.
    transaction.put(this.#key(), String(Math.max(0, free + size - used)));
    transaction.delete(this.#key(id));
    return size - used;
  }

  #idOf(share: Share): string {
    const { namespace } = this.#context;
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

function parseFree(stored: StoredRecord | undefined): number {
  const free = stored ? Number(stored.value) : 0;
  if (Number.isSafeInteger(free) && free >= 0) return free;
  throw new HoldfastError('corrupt', 'the key of this stock contains no number of units');
}

function checkUsed(used: number, size: number): void {
  if (Number.isSafeInteger(used) && used >= 0 && used <= size) return;
  const text = `expected the number of units that were recorded under this share of ${size}, got ${used}. If the backend was restored from a backup, return ${size}, and remove the others with \`add(-n)\``;
  throw new HoldfastError('invalid-argument', text, { outcome: 'unknown' });
}

function parseShare(stored: StoredRecord | undefined): ShareRecord | undefined {
  if (!stored) return undefined;
  const record = parseObject(stored.value);
  if (Number.isSafeInteger(record?.size)) return record as unknown as ShareRecord;
  throw new HoldfastError('corrupt', 'the key of this share contains no record of it');
}
