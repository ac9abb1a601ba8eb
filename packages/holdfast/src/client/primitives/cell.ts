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

/** @beta */
export class Cell {
  readonly #key: string;
  readonly #context: ClientContext;

  /** @internal */
  constructor(key: string, context: ClientContext) {
    this.#key = checkKey(key);
    this.#context = context;
  }

  async get(options: WaitOptions = {}): Promise<StoredRecord | undefined> {
    const { reader, namespace } = this.#context;
    const record = await withLimits(this.#context, options, (signal) =>
      reader.record(namespace + this.#key, signal),
    );
    return record && { ...record, key: this.#key };
  }

  /**
   * Sets the value if the record still has `version`. Pass 0 to require that it doesn't exist.
   * Returns the new version, or `undefined` on a conflict. Restoring a backup may change versions,
   * so use `update` instead of holding on to a version for long.
   * @internal
   */
  async compareAndSet(
    version: Token,
    value: string,
    options: WaitOptions = {},
  ): Promise<Token | undefined> {
    if (!(Number.isSafeInteger(version) && version >= 0)) {
      const text = `compareAndSet(version, value): expected the version from \`get\`, or 0 for a new key, got the ${typeof version} ${version}`;
      throw invalidArgument(text);
    }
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
