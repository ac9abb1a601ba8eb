/** A single record that many processes can change without losing an update. */
import type { StoredRecord } from '../../backend/contract.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkText } from '../../model/names.ts';
import { checkCallback } from '../../model/options.ts';
import type { Token } from '../../model/token.ts';
import type { ClientContext } from '../context.ts';
import { type WaitOptions, withLimits } from '../limits.ts';
import { write } from '../write.ts';
import { checkKey, type Transaction, transact } from './transact.ts';

/** A string in the lock backend that many processes can change without losing an update. @beta */
export class Cell {
  readonly #key: string;
  readonly #context: ClientContext;

  /** @internal */
  constructor(key: string, context: ClientContext) {
    this.#key = checkKey(key);
    this.#context = context;
  }

  /** Returns the latest value and its version, or `undefined` if the cell doesn't exist. */
  async get(options: WaitOptions = {}): Promise<StoredRecord | undefined> {
    const { reader, namespace } = this.#context;
    const record = await withLimits(this.#context, options, (signal) =>
      reader.record(namespace + this.#key, signal),
    );
    return record && { ...record, key: this.#key };
  }

  /**
   * Sets the value, but only if the cell hasn't been written since you read it. Pass the `version`
   * that `get` returned, or 0 to create a cell that doesn't exist yet. Returns the new version, or
   * `undefined` if the cell has a different version, in which case nothing was written.
   *
   * If a response is lost, Holdfast retries without applying the write twice. But if the call times
   * out, is aborted, or loses its session first, it can throw an error whose `outcome` is
   * `'unknown'`. The write may then have been applied, or may still be applied later. It's safe to
   * retry with the same version, because at most one of the two calls can succeed. Version 0 is the
   * exception: it matches again once the cell is deleted, so both calls can create the cell. If the
   * retry returns `undefined`, read the cell to see whose write won.
   *
   * Throws `invalid-argument` unless `version` is a non-negative integer and `value` is a string.
   * Don't store versions for later, because restoring a backup can change them.
   *
   * @example
   * const current = await cell.get();
   * const version = await cell.compareAndSet(current?.version ?? 0, 'blue');
   * if (version === undefined) console.log('Someone else changed it first.');
   * @beta
   */
  async compareAndSet(
    version: Token,
    value: string,
    options: WaitOptions = {},
  ): Promise<Token | undefined> {
    checkVersion(version);
    const key = this.#context.namespace + this.#key;
    const request = {
      expect: [{ key, version }],
      changes: [{ key, value: checkText(value, 'value') }],
    };
    const response = await withLimits(this.#context, options, (signal) =>
      write(this.#context, request, signal),
    );
    return response.type === 'written' ? response.version : undefined;
  }

  /** Replaces the value with the result of `change`, which runs again on a conflict. */
  update(change: (value: string | undefined) => string, options?: WaitOptions): Promise<string> {
    const callback = async (transaction: Transaction): Promise<string> => {
      checkCallback(change);
      const value = change((await transaction.get(this.#key))?.value);
      transaction.put(this.#key, value);
      return value;
    };
    return transact(this.#context, callback, options);
  }
}

function checkVersion(version: Token): void {
  if (Number.isSafeInteger(version) && version >= 0) return;
  const got = typeof version === 'number' ? version : `a value of type ${typeof version}`;
  throw invalidArgument(
    `compareAndSet(version, value): expected the version that \`get\` returned, or 0 for a new cell, got ${got}`,
  );
}
