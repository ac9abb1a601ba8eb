/**
 * A read-write lock: many readers or one writer, in the order of arrival, so that neither starves.
 *
 * Guards check a writer like the holder of any lock. A reader with token r passes while no writer with a
 * token above r has acted. Readers do not raise the mark of writers, because earlier readers may still read.
 */
import { checkName, sharedLockPrefix } from './authority/keys.ts';
import { type ClientContext, instrumented, withSession } from './call/context.ts';
import { Grant } from './grant.ts';
import type { RecipeEvent } from './instrumentation.ts';
import { type Line, lineOf } from './line/line.ts';
import {
  type AcquireOptions,
  LockClaim,
  sessionRetry,
  type TryOptions,
  withAcquireLimits,
} from './line/lock-claim.ts';
import { runWithGrant } from './line/run-with-grant.ts';
import type { Session } from './session/session.ts';

export type ReadWriteMode = 'read' | 'write';

export class ReadWriteLock {
  readonly name: string;
  readonly #context: ClientContext;

  constructor(name: string, context: ClientContext) {
    this.name = checkName(name, context.authority.namespace);
    this.#context = context;
  }

  acquire(mode: ReadWriteMode, options: AcquireOptions = {}): Promise<Grant> {
    return instrumented(this.#context, this.#event, () => this.#acquire(mode, options, true));
  }

  /** Returns `undefined` if the lock is not free in this mode. */
  tryAcquire(mode: ReadWriteMode, options: TryOptions = {}): Promise<Grant | undefined> {
    return instrumented(this.#context, this.#event, () => this.#acquire(mode, options, false));
  }

  async read<T>(work: (grant: Grant) => T | Promise<T>, options: AcquireOptions = {}): Promise<T> {
    return await runWithGrant(
      this.#context,
      () => this.acquire('read', options),
      work,
      options.signal,
    );
  }

  async write<T>(work: (grant: Grant) => T | Promise<T>, options: AcquireOptions = {}): Promise<T> {
    return await runWithGrant(
      this.#context,
      () => this.acquire('write', options),
      work,
      options.signal,
    );
  }

  get #event(): RecipeEvent {
    return { recipe: 'read-write-lock', name: this.name };
  }

  /** A claim that may wait ends in a grant or an error. */
  #acquire(mode: ReadWriteMode, options: AcquireOptions, mayWait: true): Promise<Grant>;
  #acquire(
    mode: ReadWriteMode,
    options: AcquireOptions,
    mayWait: boolean,
  ): Promise<Grant | undefined>;
  #acquire(
    mode: ReadWriteMode,
    options: AcquireOptions,
    mayWait: boolean,
  ): Promise<Grant | undefined> {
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
