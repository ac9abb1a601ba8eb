/** The public way to turn on `holdfast.follow`. */
import type { FollowPlugin } from '../database/follow-hook.ts';
import { HoldfastError } from '../model/errors.ts';
import { checkOptions } from '../model/options.ts';
import { PostgresFollowing } from './following.ts';

/** @beta */
export interface FollowQueriesOptions {
  /** Rejects a write that bypasses its callback's `tx`, instead of only logging it. Useful in tests. @default false */
  readonly strict?: boolean | undefined;
}

/**
 * Adds `holdfast.follow` to a PostgreSQL guard, so that you can fence code that doesn't pass a `tx`. The guard also logs any write
 * that bypasses its callback's `tx`. Opening the guard patches the `pg` package for the whole process, as a tracer does.
 *
 * @example const holdfast = await createHoldfast(pool, { follow: followQueries() });
 * @beta
 */
export function followQueries(options: FollowQueriesOptions = {}): FollowPlugin {
  checkOptions(options, { strict: 'boolean' });
  const { strict = false } = options;
  return {
    [Symbol.toStringTag]: 'FollowPlugin',
    attach(driver) {
      if (driver.findPg) return new PostgresFollowing(driver, strict);
      throw new HoldfastError(
        'unsupported',
        "The `follow` option needs a client that's built on the pg package. With other clients, use `withLock` and pass its `tx` to your queries.",
      );
    },
  };
}
