/**
 * A read-write lock is held by many readers or by one writer. It's FIFO, so neither side starves.
 *
 * Guards check a writer like any other lock holder. They accept a reader as long as they haven't
 * seen a writer with a higher token. Readers don't advance the writers' high-water mark, because
 * earlier readers may still be reading.
 */
import { invalidArgument } from '../../model/errors.ts';
import { checkName } from '../../model/names.ts';
import type { AcquireOptions, TryOptions } from '../acquire.ts';
import type { ClientContext } from '../context.ts';
import { Grant } from '../grant.ts';
import { Lockable, type TtlOptions, type WithLockOptions } from './lockable.ts';

export type ReadWriteMode = 'read' | 'write';

export class ReadWriteLock {
  readonly name: string;
  readonly #context: ClientContext;
  readonly #options: TtlOptions;

  /** @internal */
  constructor(name: string, context: ClientContext, options: TtlOptions) {
    this.name = checkName(name, context.namespace);
    this.#context = context;
    this.#options = options;
  }

  /** Waits for the lock in this mode, and returns a grant that you must release. */
  async acquire(mode: ReadWriteMode, options?: AcquireOptions): Promise<Grant> {
    return await this.#in(mode).acquire(options);
  }

  /** Like `acquire`, but returns `undefined` instead of waiting. */
  async tryAcquire(mode: ReadWriteMode, options?: TryOptions): Promise<Grant | undefined> {
    return await this.#in(mode).tryAcquire(options);
  }

  /** Runs the callback while holding the lock for reading. Other readers can hold it at the same time. */
  withReadLock<T>(
    callback: (grant: Grant) => T | Promise<T>,
    options?: WithLockOptions,
  ): Promise<T> {
    return this.#in('read').run(callback, options);
  }

  /** Runs the callback while holding the lock for writing, which excludes all readers and other writers. */
  withWriteLock<T>(
    callback: (grant: Grant) => T | Promise<T>,
    options?: WithLockOptions,
  ): Promise<T> {
    return this.#in('write').run(callback, options);
  }

  #in(mode: ReadWriteMode): Lockable<Grant> {
    if (mode !== 'read' && mode !== 'write')
      throw invalidArgument("mode: expected 'read' or 'write'");
    return new Lockable(this.#context, {
      kind: 'read-write-lock',
      names: [this.name],
      mode: mode === 'read' ? 'shared' : 'exclusive',
      ttl: this.#options.ttl,
      toGrant: (init) => new Grant({ ...init, mode }),
    });
  }
}
