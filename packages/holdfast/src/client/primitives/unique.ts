/**
 * Reserves unique names, such as usernames or invoice numbers. The first owner keeps a name until
 * it releases it. The fencing token is the record's version. In a restored or copied store, that
 * version may be below the guards' high-water marks, so the record is rewritten in each new epoch.
 */

import type { StoredRecord } from '../../backend/contract.ts';
import { parseObject } from '../../base/text.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import { checkName, reservedKey } from '../../model/names.ts';
import type { Token } from '../../model/token.ts';
import type { ClientContext } from '../context.ts';
import { type WaitOptions, withLimits } from '../limits.ts';
import { commit, type Transaction, transact } from './transact.ts';

/** @beta */
export interface UniqueClaim {
  readonly by: string;
  readonly token: Token;
}

/** @beta */
export class Unique {
  readonly name: string;
  readonly #context: ClientContext;
  readonly #key: string;

  /** @internal */
  constructor(name: string, context: ClientContext) {
    this.name = checkName(name, context.namespace);
    this.#context = context;
    this.#key = reservedKey('unique', name);
  }

  /**
   * Reserves the name for `by`. If `by` already owns it, this returns the same token again. Throws
   * `already-exists` if someone else owns it.
   */
  async claim(by: string, options: WaitOptions = {}): Promise<UniqueClaim> {
    checkClaimant(by);
    const callback = async (transaction: Transaction): Promise<Token | undefined> => {
      const present = await transaction.get(this.#key);
      if (present && ownerOf(present) !== by)
        throw new HoldfastError('already-exists', `"${this.name}" belongs to ${ownerOf(present)}.`);
      const value = JSON.stringify({ by, epoch: transaction.epoch });
      if (present?.value === value) return present.version;
      transaction.put(this.#key, value);
      return undefined;
    };
    return await withLimits(this.#context, options, async (signal) => {
      // This operation is idempotent, so it's safe to retry even after an unknown outcome.
      for (let isRepeated = false; ; isRepeated = true) {
        try {
          const { result, version } = await commit(this.#context, callback, signal);
          return { by, token: result ?? version };
        } catch (error) {
          if (!signal.aborted && HoldfastError.is(error, 'session-lost')) continue;
          throw isRepeated && !HoldfastError.is(error, 'already-exists')
            ? withOutcome(error, 'unknown')
            : error;
        }
      }
    });
  }

  async owner(options: WaitOptions = {}): Promise<UniqueClaim | undefined> {
    const { reader, namespace } = this.#context;
    const record = await withLimits(this.#context, options, (signal) =>
      reader.record(namespace + this.#key, signal),
    );
    return record && { by: ownerOf(record), token: record.version };
  }

  /** Releases the name. Returns false if `by` doesn't own it. */
  async release(by: string, options: WaitOptions = {}): Promise<boolean> {
    checkClaimant(by);
    const callback = async (transaction: Transaction): Promise<boolean> => {
      const present = await transaction.get(this.#key);
      if (!present || ownerOf(present) !== by) return false;
      transaction.delete(this.#key);
      return true;
    };
    return await transact(this.#context, callback, options);
  }
}

function checkClaimant(by: string): void {
  if (typeof by === 'string' && by !== '') return;
  throw invalidArgument(
    `by: expected the name of the owner as a string, got ${by === '' ? '""' : by}`,
  );
}

function ownerOf({ value }: StoredRecord): string {
  return String(parseObject(value)?.by);
}
