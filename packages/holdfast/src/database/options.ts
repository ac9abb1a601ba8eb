/** The options of a database guard and of its calls. They are the same on every database. */
import type { ClientOptions } from '../client/client.ts';
import type { RunOptions } from '../client/recipes/lockable.ts';
import type { EngineTarget } from '../engine/open.ts';
import type { TokenRule } from '../guard/fence.ts';
import {
  checkGuardOptions,
  type GuardOptions,
  isLockProvider,
  type LockProvider,
} from '../guard/grants/guard-options.ts';
import type { EnterOptions } from '../guard/guard.ts';
import { type Duration, parseDurationStrict } from '../model/duration.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { checkOptions, type OptionNames } from '../model/options.ts';
import type { TransactionContext } from './context/contract.ts';

export interface RepeatOption {
  /**
   * Whether the work may run again after a rollback. A conflict, such as a deadlock, is then repeated until `wait` ends,
   * or for a minute. Default: false in `withLock` and `enter`, whose work may have other effects. It is true in `withIdempotencyKey`,
   * `store` and `job.saveCheckpoint`, except with TypeORM, Sequelize, MikroORM, Mongoose and adapters of your own, which may
   * take an object of the first run for saved.
   */
  readonly repeat?: boolean | undefined;
}

/** Options such as `namespace` and `ttl` configure the lock client that Holdfast opens. If you pass your own, give them to `connect`. */
export interface DatabaseGuardOptions
  extends Omit<GuardOptions, 'locks'>,
    RepeatOption,
    Pick<
      ClientOptions,
      | 'namespace'
      | 'ttl'
      | 'holder'
      | 'log'
      | 'observer'
      | 'engine'
      | 'releaseInBackground'
      | 'serverless'
    > {
  /**
   * Where to keep the locks: a URL such as `redis://localhost`, or a client from `connect`, which stays yours to close. On
   * PostgreSQL, the default is the database itself.
   */
  readonly locks?: EngineTarget | LockProvider | undefined;
  /**
   * How long a process may be paused within a transaction, before the database rolls that back. Work that only awaits
   * something slow is not paused. Default: the TTL, and at least a second.
   */
  readonly idleTimeout?: Duration | undefined;
  /** How long finished ticks, jobs, effects and results of `withIdempotencyKey` are kept. After that, their ids can run again. @default '30d' */
  readonly rememberFor?: Duration | undefined;
  /** Makes `tx` the current transaction of code that passes none. Sequelize, MikroORM and Mongoose need no option. */
  readonly context?: TransactionContext | undefined;
}

export interface DatabaseLockOptions<Tx> extends RunOptions, RepeatOption {
  /**
   * The `tx` of enclosing work. This work then runs in that transaction, which keeps the lock until it ends, and cannot
   * commit if the callback fails. `wait` is then 15 s by default.
   */
  readonly tx?: Tx | undefined;
}

export interface DatabaseEnterOptions extends EnterOptions, RepeatOption {
  /** With `single-use`, a token commits only one transaction. @beta @default 'reusable' */
  readonly rule?: TokenRule | undefined;
}

export interface DatabaseFenceOptions<Tx> extends EnterOptions {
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
  engine: true,
  releaseInBackground: 'boolean',
  serverless: 'boolean',
} as const;

const OPTIONS: OptionNames<Omit<DatabaseGuardOptions, keyof GuardOptions>> = {
  ...CLIENT_OPTIONS,
  idleTimeout: true,
  rememberFor: true,
  context: true,
  repeat: 'boolean',
};

/** Returns the options that are only for the guard's own client. */
export function pickClientOptions(options: DatabaseGuardOptions): ClientOptions {
  return Object.fromEntries(
    Object.keys(CLIENT_OPTIONS).map((name) => [name, Object(options)[name]]),
  );
}

/** `own` names the options that only this database has. Errors: `invalid-argument`. */
export function checkDatabaseOptions<T extends DatabaseGuardOptions>(
  options: T,
  own: OptionNames<Omit<T, keyof DatabaseGuardOptions>>,
): void {
  if (Object(options).follow !== undefined && !('follow' in own))
    throw new HoldfastError(
      'unsupported',
      'The follow option only works on PostgreSQL. On other databases, use withLock and pass its tx to your queries',
    );
  if (typeof options !== 'object' || options === null) checkOptions<object>(options, {});
  const { locks, ...others } = options;
  checkGuardOptions<Omit<DatabaseGuardOptions, 'locks'>>(others, { ...OPTIONS, ...own });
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
