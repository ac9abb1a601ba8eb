/**
 * A barrier makes processes wait until one of them opens it. It's closed as long as its record
 * exists.
 */
import { HoldfastError } from '../../model/errors.ts';
import { checkName, reservedKey } from '../../model/names.ts';
import type { ClientContext } from '../context.ts';
import { hasTimedOut, mayWait, type WaitOptions, withLimits } from '../limits.ts';
import { write } from '../write.ts';
import { transact } from './transact.ts';

/** @beta */
export class Barrier {
  readonly #context: ClientContext;
  /** The record's key, relative to the namespace. It's never a prefix of another key. */
  readonly #key: string;

  /** @internal */
  constructor(name: string, context: ClientContext) {
    this.#context = context;
    this.#key = reservedKey('barrier', checkName(name, context.namespace), 'closed');
  }

  /**
   * Closes the barrier. It stays closed until someone calls `release`, even if this process exits.
   */
  async hold(options: WaitOptions = {}): Promise<void> {
    const key = this.#context.namespace + this.#key;
    const create = { expect: [{ key, version: 0 }], changes: [{ key, value: '' }] };
    await withLimits(this.#context, options, (signal) => write(this.#context, create, signal));
  }

  /** Opens the barrier, so that all waiting calls continue. */
  release(options: WaitOptions = {}): Promise<void> {
    return transact(
      this.#context,
      async (transaction) => {
        if (await transaction.get(this.#key)) transaction.delete(this.#key);
      },
      options,
    );
  }

  /** Waits until the barrier is open. */
  wait(options: WaitOptions = {}): Promise<void> {
    const { reader, namespace } = this.#context;
    return withLimits(this.#context, options, async (signal) => {
      const { epoch, items } = await reader.records({ exactly: [namespace + this.#key] }, signal);
      if (!items[0]) return;
      try {
        // Any change to the record means that the barrier opened, even if it has closed again.
        if (mayWait(options)) return await reader.waitForChange(items[0], epoch, signal);
      } catch (error) {
        if (!hasTimedOut(signal)) throw error;
      }
      throw new HoldfastError('deadline-exceeded', 'Timed out waiting for the barrier to open.');
    });
  }
}
