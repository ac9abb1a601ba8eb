/** The dialect of PostgreSQL. Its marks are rows that only the guard's SQL functions read and change. */

import { inspect } from 'node:util';
import type { GrantVerifier } from '../../guard/grants/grant-verifier.ts';
import { otherBackendError } from '../../guard/marks/mark.ts';
import type { Sweep } from '../../guard/marks/pruning.ts';
import type { Store } from '../../jobs/store/contract.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { versionSql } from '../../postgres/steps.ts';
import type { DialectSource } from '../database.ts';
import type { Connection, Dialect, DialectHost } from '../dialect.ts';
import type { Following } from '../follow-hook.ts';
import { chooseSender } from '../orms/index.ts';
import type { TokenCheck, Transaction } from '../transaction.ts';
import { probeClient } from './clients/probe.ts';
import { PostgresConnection, type Server } from './connection.ts';
import { databaseError } from './errors.ts';
import { runOutside } from './follow-exits.ts';
import type { Driver, ResultText } from './gate.ts';
import { evaluate } from './gate.ts';
import { call } from './literal.ts';
import { checkServer, prepareDatabase, type ServerUse } from './setup.ts';
import { postgresStore } from './store.ts';
import { explainRejection, tokenCheckSql } from './token-check.ts';
import { PostgresLocks } from './transaction-locks.ts';

interface Settings extends ServerUse {
  readonly following?: Following | undefined;
  readonly isolation?: string | undefined;
  readonly poolSize?: number | undefined;
}

/** The default size of a pool of `pg`. */
const POOL_SIZE = 10;

export function postgresSource(driver: Driver, settings: Settings = {}): DialectSource {
  const createDialect = (host: DialectHost) => new PostgresDialect(driver, host, settings);
  return { name: 'postgres', reveal: driver.reveal, createDialect };
}

class PostgresDialect implements Dialect, Server {
  readonly pool: object;
  readonly poolSize: number;
  readonly tracksChanges: boolean;
  readonly driver: Driver;
  readonly verifier: GrantVerifier;
  readonly isolation: string | undefined;
  readonly store: Store;
  readonly following: Following | undefined;
  readonly outside = runOutside;
  role = 'none';
  readonly #use: ServerUse;
  readonly #namespace: string;
  readonly #locks: PostgresLocks | undefined;
  #isReadCommitted = false;

  constructor(driver: Driver, host: DialectHost, settings: Settings) {
    const { verifier, context } = host;
    this.pool = driver.pool;
    this.poolSize = settings.poolSize ?? driver.poolSize ?? POOL_SIZE;
    this.tracksChanges = driver.tracksChanges ?? false;
    this.driver = driver;
    this.verifier = verifier;
    this.isolation = settings.isolation;
    this.following = settings.following;
    this.store = postgresStore(this);
    this.#use = settings;
    this.#namespace = context?.namespace ?? '';
    if (context)
      this.#locks = new PostgresLocks(context, (expression) => this.#evaluate(expression));
  }

  /** Above `read committed`, the snapshot of a transaction is older than the locks that it takes. */
  get transactionLocks(): PostgresLocks | undefined {
    return this.#isReadCommitted ? this.#locks : undefined;
  }

  async open(): Promise<void> {
    const { clock } = this.verifier;
    await checkServer(this.driver, clock, this.#use);
    await prepareDatabase(this.driver, clock);
    const usual = await probeClient(this.driver, clock);
    this.role = usual.role;
    this.#isReadCommitted = (this.isolation ?? usual.isolation) === 'read committed';
  }

  async checkBackend(backendId: string): Promise<void> {
    await this.#locks?.locate();
    const other = await this.#evaluate(call('find_other_backend', this.#namespace, backendId));
    if (!other) return;
    if (!(await this.#keepsLocksOf(other))) throw otherBackendError(backendId, other);
    throw new HoldfastError(
      'backend-mismatch',
      `This database has been keeping its own locks (backend ID ${other}), so it can't accept fencing tokens from ${backendId} yet. ` +
        'To move the locks, stop the processes that use this database and run `holdfast store copy --move POSTGRES_URL LOCKS_URL`. ' +
        'To keep them in PostgreSQL, remove the `locks` option',
    );
  }

  async #keepsLocksOf(backendId: string): Promise<boolean> {
    // The query fails if the schema is missing, or if this role has never been allowed to take locks there.
    const own = await this.#evaluate('select backend_id from holdfast.meta').catch(() => {});
    return own === backendId;
  }

  async hasBackend(schema = 'holdfast'): Promise<boolean> {
    // No backend accepts another name, and the statement does not quote it.
    return /^\w+$/.test(schema) && Boolean(await this.#evaluate(versionSql(schema)));
  }

  createConnection(transaction: Transaction): Connection {
    return new PostgresConnection(this, transaction);
  }

  async checkForeignToken(tx: unknown, tokenCheck: TokenCheck): Promise<void> {
    const send = chooseSender(tx);
    const { token } = tokenCheck.grants[0]!;
    try {
      // Only the database joins the two parts of this proof. So a query that was built but never run does not pass.
      const result = await send(
        `select pg_catalog.concat('accepted', ${tokenCheckSql(tokenCheck)}) as proof`,
      );
      ensureNotVersion3(result);
      if (inspect(result, { depth: 4 }).includes(`accepted${token}`)) return;
    } catch (error) {
      throw explainRejection(databaseError(error), tokenCheck.grants, this.verifier);
    }
    throw invalidArgument('tx: the function must run the statement, and return its rows');
  }

  async prune({ beforeMs, tokenMax }: Sweep): Promise<boolean> {
    const unusedMs = this.verifier.clock.wall() - beforeMs;
    return (await this.#evaluate(call('prune', unusedMs, tokenMax))) !== 'false';
  }

  ensureCanJoin(): void {
    if (this.#isReadCommitted) return;
    throw invalidArgument(
      'tx: above "read committed", the transaction would not see what the last holder of a second lock has written. Take all locks at once: withLock([a, b], callback)',
    );
  }

  #evaluate(expression: string): Promise<ResultText> {
    return evaluate(this.driver, this.verifier.clock, expression);
  }
}

/**
 * The guard cannot stop the statements of a transaction that the application has begun. postgres.js 3 is recognized by its
 * result, because Drizzle or a function may hide the client. Errors: `unsupported`.
 */
function ensureNotVersion3(result: unknown): void {
  if (!Array.isArray(result) || !Object.hasOwn(result, 'statement')) return;
  throw new HoldfastError(
    'unsupported',
    'a transaction of postgres.js 3 cannot be fenced: after the loss of its connection, its statements would commit on the next one. Call withFence(grant, callback), or use postgres.js 4',
  );
}
