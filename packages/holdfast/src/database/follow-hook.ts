/** The hook that `holdfast/follow` plugs into. Nothing here loads that code, so only programs that import it pay for it. */
import type { WithLockOptions } from '../client/primitives/lockable.ts';
import type { GrantCarrier } from '../guard/grants/presented-grant.ts';
import type { Job } from '../jobs/calls.ts';
import type { GrantLike } from '../model/grant.ts';
import type { Database } from './database.ts';
import type { SqlClient } from './orms/bridge.ts';
import type { Driver, Query, ResultText } from './postgres/gate.ts';
import type { CallbackContext, Transaction } from './transaction.ts';

/** The value of the `follow` option. Create one with `followQueries()` from `holdfast/follow`. @beta */
export interface FollowPlugin {
  readonly [Symbol.toStringTag]: 'FollowPlugin';
  /** Called once for each guard. Throws `unsupported` if the driver isn't `pg`. @internal */
  attach(driver: Driver): Following;
}

/** The method that the `follow` option adds to a guard. @beta */
export interface CanFollow {
  /**
   * Runs existing code under a lock, and fences the queries it sends through your own pool or ORM. Once the lock is lost,
   * no awaited write commits, as far as the callback's async context reaches. The callback manages its own transactions,
   * so anything it committed earlier stays.
   *
   * `subject` is a lock name, a list of up to 1,000 names, a grant, a scheduled run, or a job. A string is always a name,
   * so pass a serialized grant as `{ grant: text }`.
   *
   * @example await holdfast.follow('stock/9', () => inventory.reserve(9));
   */
  follow<T>(
    subject:
      | string
      | readonly string[]
      | GrantLike
      | GrantCarrier
      | Pick<Job<unknown>, 'id' | 'attempt'>,
    callback: (context: CallbackContext) => T | PromiseLike<T>,
    options?: FollowOptions,
  ): Promise<T>;
}

/** @beta */
export interface FollowOptions extends WithLockOptions {
  /** The lock that the callback needs. Required for a grant that comes from another process. */
  readonly lock?: string | undefined;
}

/** The plugin's state for one guard. */
export interface Following {
  /**
   * Patches the driver and returns the guard's `follow` method. Throws `unsupported` if the patch
   * doesn't work.
   */
  open(database: Database, sql: SqlClient): Promise<CanFollow['follow']>;
  /** Runs the callback of a guarded transaction, and watches for writes that bypass its `tx`. */
  watch<T>(transaction: Transaction, callback: () => T): T;
  /** Sends one of the guard's own selects, fenced by the enclosing `follow` calls. */
  sendFenced(query: Query, select: string): Promise<ResultText>;
}
