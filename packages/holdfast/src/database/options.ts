/** Options for `createHoldfast` and its methods that are the same on every database. */

import type { BackendTarget } from '../backend/open.ts';
import type { LockClientOptions } from '../client/client.ts';
import type { WithLockOptions } from '../client/primitives/lockable.ts';
import type { TokenRule } from '../guard/fence.ts';
import {
  checkGuardOptions,
  type GuardOptions,
  isLockProvider,
  type LockProvider,
} from '../guard/grants/guard-options.ts';
import type { FenceOptions } from '../guard/guard.ts';
import { checkPayloadLimit } from '../jobs/values.ts';
import { type Duration, parseDurationStrict } from '../model/duration.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { checkOptions, type OptionNames } from '../model/options.ts';
import type { TransactionContext } from './context/contract.ts';

export interface RetryTransactionOption {
  /**
   * Whether Holdfast may run your callback again after a rollback. If true, a transaction that hits
   * a conflict, such as a deadlock, is retried until `waitTimeout` expires, or for a minute if you
   * didn't set one.
   *
   * Defaults to false for `withLock` and `withFence`, because their callbacks may have other side
   * effects. Defaults to true for `withIdempotencyKey`, `job.saveCheckpoint`, and an effect's
   * `store`.
   *
   * With TypeORM, Sequelize, MikroORM, Mongoose, and custom adapters, the default is always false,
   * because they may treat an object from the rolled-back attempt as already saved.
   */
  readonly retryTransaction?: boolean | undefined;
}

/** Options such as `namespace` and `ttl` configure the lock client that Holdfast opens. If you pass your own, give them to `connect`. */
export interface HoldfastOptions
  extends Omit<GuardOptions, 'locks'>,
    RetryTransactionOption,
    Pick<
      LockClientOptions,
      | 'namespace'
      | 'ttl'
      | 'holder'
      | 'log'
      | 'observer'
      | 'backend'
      | 'releaseInBackground'
      | 'serverless'
    > {
  /**
   * Where to keep the locks. Pass a URL such as `redis://localhost`, or a lock client from
   * `connect`. If you pass a client, you're responsible for closing it. Defaults to the database
   * itself, or on SQLite, to a directory next to its file. On SQLite, it defaults to a directory next to the file.
   */
  readonly locks?: BackendTarget | LockProvider | undefined;
  /**
   * How long your process can be paused during a transaction before the database rolls it back.
   * Awaiting something slow doesn't count as a pause. Defaults to the TTL or one second, whichever
   * is longer.
   */
  readonly idleTimeout?: Duration | undefined;
  /**
   * How long to retain finished jobs, scheduled runs, effects, and `withIdempotencyKey` results.
   * After that, their IDs are no longer deduplicated and can run again.
   * @default '30d'
   */
  readonly retention?: Duration | undefined;
  /**
   * The maximum size of a job's payload, and of its result, as JSON. It can be up to 64 MiB, and
   * `createHoldfast` throws if the database can't store that much. The default is 4 MiB, or as much
   * as the database can store if that's less.
   * @beta
   */
  readonly payloadBytesMax?: number | undefined;
  /**
   * Makes `tx` the current transaction for code that finds its transaction through async context.
   * You don't need this option with Sequelize, MikroORM, or Mongoose.
   */
  readonly context?: TransactionContext | undefined;
}

export interface DatabaseLockOptions<Tx> extends WithLockOptions, RetryTransactionOption {
  /**
   * Pass an enclosing callback's `tx` to run in that transaction instead of starting a new one. The
   * lock is held until the transaction ends, and the transaction can't commit if your callback
   * fails. With this option, `waitTimeout` defaults to 15 seconds.
   */
  readonly tx?: Tx | undefined;
}

export type DatabaseTryLockOptions<Tx> = Omit<DatabaseLockOptions<Tx>, 'waitTimeout' | 'onWait'>;

export interface DatabaseWithFenceOptions extends FenceOptions, RetryTransactionOption {
  /**
   * How long the callback may run. After that, its signal aborts, its transaction rolls back, and the
   * call throws `deadline-exceeded`. You still hold the lock. By default, there's no limit.
   */
  readonly holdTimeout?: Duration | undefined;
  /**
   * Set this to `single-use` to let each fencing token commit only one transaction.
   * @beta
   * @default 'reusable'
   */
  readonly rule?: TokenRule | undefined;
}

export interface DatabaseFenceOptions<Tx> extends FenceOptions {
  /**
   * A transaction that you started yourself. Call `fence` before you read anything, and roll back
   * if it throws. On PostgreSQL and MySQL, you can also pass a function that runs a statement in
   * your transaction and returns the rows. That function must not wrap postgres.js 3, which
   * Holdfast can't always detect.
   */
  readonly tx?: Tx | ((sql: string) => unknown) | { query(sql: string): unknown } | undefined;
}

const CLIENT_OPTIONS = {
  namespace: 'string',
  ttl: true,
  holder: 'string',
  log: true,
  observer: true,
  backend: true,
  releaseInBackground: 'boolean',
  serverless: 'boolean',
} as const;

const OPTIONS: OptionNames<Omit<HoldfastOptions, keyof GuardOptions>> = {
  ...CLIENT_OPTIONS,
  idleTimeout: true,
  retention: true,
  payloadBytesMax: 'number',
  context: true,
  retryTransaction: 'boolean',
};

/** Picks the options that only apply to a lock client that the guard opens itself. */
export function pickClientOptions(options: HoldfastOptions): LockClientOptions {
  return Object.fromEntries(
    Object.keys(CLIENT_OPTIONS).map((name) => [name, Object(options)[name]]),
  );
}

/**
 * Throws `invalid-argument` if an option is unknown or invalid. `own` lists the options that are
 * specific to this database.
 */
export function checkDatabaseOptions<T extends HoldfastOptions>(
  options: T,
  own: OptionNames<Omit<T, keyof HoldfastOptions>>,
): void {
  if (Object(options).follow !== undefined && !('follow' in own))
    throw new HoldfastError(
      'unsupported',
      'The `follow` option only works on PostgreSQL. On other databases, use withLock and pass its `tx` to your queries.',
    );
  if (typeof options !== 'object' || options === null) checkOptions<object>(options, {});
  const { locks, ...others } = options;
  checkGuardOptions<Omit<HoldfastOptions, 'locks'>>(others, { ...OPTIONS, ...own });
  const { idleTimeout } = options;
  if (idleTimeout !== undefined && parseDurationStrict(idleTimeout, 'idleTimeout') === 0)
    throw invalidArgument('`idleTimeout` must be greater than 0.');
  checkPayloadLimit(options.payloadBytesMax);
  // A lock name pattern would be mistaken for a directory path, and each machine would silently get
  // its own locks.
  if (typeof locks === 'string' && locks.includes('{name}'))
    throw invalidArgument(
      '`locks` must be a URL. To set a lock name pattern, use the `lock` option.',
    );
  const ignored = Object.keys(CLIENT_OPTIONS).find((name) => Object(options)[name] !== undefined);
  if (isLockProvider(locks) && ignored)
    throw invalidArgument(
      `${ignored} has no effect when \`locks\` is a client. Pass it to connect(), or set \`locks\` to a URL.`,
    );
}
