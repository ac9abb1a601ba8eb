/** The options of a database guard and of its calls. They are the same on every database. */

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
import { type Duration, parseDurationStrict } from '../model/duration.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { checkOptions, type OptionNames } from '../model/options.ts';
import type { TransactionContext } from './context/contract.ts';

export interface RetryTransactionOption {
  /**
   * Whether the work may run again after a rollback. A conflict, such as a deadlock, is then repeated until `waitTimeout` ends,
   * or for a minute. Default: false in `withLock` and `withFence`, whose work may have other effects. It is true in `withIdempotencyKey`,
   * `store` and `job.saveCheckpoint`, except with TypeORM, Sequelize, MikroORM, Mongoose and adapters of your own, which may
   * take an object of the first run for saved.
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
   * Where to keep the locks: a URL such as `redis://localhost`, or a client from `connect`, which stays yours to close. On
   * PostgreSQL, the default is the database itself.
   */
  readonly locks?: BackendTarget | LockProvider | undefined;
  /**
   * How long a process may be paused within a transaction, before the database rolls that back. Work that only awaits
   * something slow is not paused. Default: the TTL, and at least a second.
   */
  readonly idleTimeout?: Duration | undefined;
  /** How long finished runs, jobs, effects and results of `withIdempotencyKey` are kept. After that, their ids can run again. @default '30d' */
  readonly retention?: Duration | undefined;
  /** Makes `tx` the current transaction of code that passes none. Sequelize, MikroORM and Mongoose need no option. */
  readonly context?: TransactionContext | undefined;
}

export interface DatabaseLockOptions<Tx> extends WithLockOptions, RetryTransactionOption {
  /**
   * The `tx` of enclosing work. This work then runs in that transaction, which keeps the lock until it ends, and cannot
   * commit if the callback fails. `waitTimeout` is then 15 s by default.
   */
  readonly tx?: Tx | undefined;
}

export interface DatabaseWithFenceOptions extends FenceOptions, RetryTransactionOption {
  /** With `single-use`, a token commits only one transaction. @beta @default 'reusable' */
  readonly rule?: TokenRule | undefined;
}

export interface DatabaseFenceOptions<Tx> extends FenceOptions {
  /**
   * A transaction that you have begun yourself. On PostgreSQL and MySQL, it can also be a function that runs a statement
   * in it and returns the rows. Call `fence` before you read, and roll back if it fails.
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
  context: true,
  retryTransaction: 'boolean',
};

/** Returns the options that are only for the guard's own client. */
export function pickClientOptions(options: HoldfastOptions): LockClientOptions {
  return Object.fromEntries(
    Object.keys(CLIENT_OPTIONS).map((name) => [name, Object(options)[name]]),
  );
}

/** `own` names the options that only this database has. Errors: `invalid-argument`. */
export function checkDatabaseOptions<T extends HoldfastOptions>(
  options: T,
  own: OptionNames<Omit<T, keyof HoldfastOptions>>,
): void {
  if (Object(options).follow !== undefined && !('follow' in own))
    throw new HoldfastError(
      'unsupported',
      'The follow option only works on PostgreSQL. On other databases, use withLock and pass its tx to your queries',
    );
  if (typeof options !== 'object' || options === null) checkOptions<object>(options, {});
  const { locks, ...others } = options;
  checkGuardOptions<Omit<HoldfastOptions, 'locks'>>(others, { ...OPTIONS, ...own });
  const { idleTimeout } = options;
  if (idleTimeout !== undefined && parseDurationStrict(idleTimeout, 'idleTimeout') === 0)
    throw invalidArgument('idleTimeout: expected more than 0');
  // A pattern of names would be taken for a directory, and each machine would have its own locks.
  if (typeof locks === 'string' && locks.includes('{name}'))
    throw invalidArgument('locks: expected a URL; the option for a pattern of names is `lock`');
  const ignored = Object.keys(CLIENT_OPTIONS).find((name) => Object(options)[name] !== undefined);
  if (isLockProvider(locks) && ignored)
    throw invalidArgument(
      `${ignored} has no effect when \`locks\` is a client. Pass it to connect(), or set \`locks\` to a URL`,
    );
}
