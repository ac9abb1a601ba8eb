/**
 * A read-write lock: many readers or one writer, in the order of arrival, so that neither starves.
 *
 * Guards check a writer like the holder of any lock. A reader with token r passes while no writer with a
 * token above r has acted. Readers do not raise the mark of writers, because earlier readers may still read.
 */
import { invalidArgument } from '../../model/errors.ts';
import { checkName, sharedLockPrefix } from '../../engine/etcd/keys.ts';
import { type ClientContext, withSession } from '../context.ts';
import { Grant } from '../grant.ts';
import type { RecipeEvent } from '../instrumentation.ts';
import { type Line, lineOf } from './line/line.ts';
import {
  type AcquireOptions,
  LockClaim,
  sessionRetry,
  type TryOptions,
  withAcquireLimits,
} from '../acquire.ts';
import { Lockable, type RunOptions, type TtlOptions } from './lockable.ts';
import type { Session } from '../session/session.ts';

export type ReadWriteMode = 'read' | 'write';

export class ReadWriteLock {
  readonly name: string;
  readonly #context: ClientContext;
  readonly #options: TtlOptions;

  /** @internal */
  constructor(name: string, context: ClientContext, options: TtlOptions) {
    this.name = checkName(name, context.authority.namespace);
    this.#context = context;
    this.#options = options;
  }

  async acquire(mode: ReadWriteMode, options?: AcquireOptions): Promise<Grant> {
    return await this.#in(mode).acquire(options);
  }

  /** Returns `undefined` if the lock is not free in this mode. */
  async tryAcquire(mode: ReadWriteMode, options?: TryOptions): Promise<Grant | undefined> {
    return await this.#in(mode).tryAcquire(options);
  }

  read<T>(work: (grant: Grant) => T | Promise<T>, options?: RunOptions): Promise<T> {
    return this.#in('read').run(work, options);
  }

  write<T>(work: (grant: Grant) => T | Promise<T>, options?: RunOptions): Promise<T> {
    return this.#in('write').run(work, options);
  }

  #in(mode: ReadWriteMode): LockInMode {
    if (mode !== 'read' && mode !== 'write')
      throw invalidArgument("mode: expected 'read' or 'write'");
    return new LockInMode(this.name, mode, this.#context, this.#options);
  }
}

class LockInMode extends Lockable<Grant> {
  readonly name: string;
  readonly #mode: ReadWriteMode;
  readonly #context: ClientContext;

  /** @internal */
  constructor(name: string, mode: ReadWriteMode, context: ClientContext, options: TtlOptions) {
    super(context, options);
    this.name = name;
    this.#mode = mode;
    this.#context = context;
  }

  /** @internal */
  protected get event(): RecipeEvent {
    return { recipe: 'read-write-lock', name: this.name };
  }

  /** @internal */
  protected take(options: AcquireOptions, mayWait: boolean): Promise<Grant | undefined> {
    const mode = this.#mode;
    const context = this.#context;
    const about = { kind: 'read-write-lock', name: this.name } as const;
    return withAcquireLimits(context, options, mayWait, (interruption) =>
      withSession(context, sessionRetry(options), interruption, async (session) => {
        const line = this.#line(mode, session);
        const init = await new LockClaim(
          { ...about, within: options.within },
          [line],
          mayWait,
          options.onWait,
        ).take(interruption);
        return init && new Grant({ ...init, mode });
      }),
    );
  }

  #line(mode: ReadWriteMode, session: Session): Line {
    const { namespace } = session.authority;
    const lockPrefix = sharedLockPrefix(namespace, this.name, 'read-write');
    const writers = sharedLockPrefix(namespace, this.name, 'read-write', 'w/');
    const readers = sharedLockPrefix(namespace, this.name, 'read-write', 'r/');
    const blocks = (): boolean => true;
    if (mode === 'read')
      return lineOf(session, writers, { blocks, keyPrefix: readers, lockPrefix });
    // A writer waits for all earlier readers, so it must read the line again after each of them.
    return lineOf(session, lockPrefix, { blocks, keyPrefix: writers, marksHolds: false });
  }
}
