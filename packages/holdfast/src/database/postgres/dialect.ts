/**
 * The PostgreSQL dialect. High-water marks are stored in rows that are only accessed through the
 * guard's SQL functions.
 */

import { inspect } from 'node:util';
import { openBackend } from '../../backend/open.ts';
import type { GrantVerifier } from '../../guard/grants/grant-verifier.ts';
import type { Sweep } from '../../guard/marks/pruning.ts';
import type { Store } from '../../jobs/store/contract.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { toPool } from '../../postgres/driver.ts';
import { MOVED_TO } from '../../postgres/facts.ts';
import { versionSql } from '../../postgres/steps.ts';
import type { Lookup } from '../connection-check.ts';
import type { DefaultBackend, DialectSource } from '../database.ts';
import type { Connection, Dialect, DialectHost, Pin } from '../dialect.ts';
import { wrongLocksError } from '../errors.ts';
import type { Following } from '../follow-hook.ts';
import { chooseSender } from '../orms/index.ts';
import type { TokenCheck, Transaction } from '../transaction.ts';
import { evaluateUrgently, lookUp } from './clients/beside-pool.ts';
import { ensureNotVersion3, ensureSafeDriver } from './clients/own-transaction.ts';
import { probeClient } from './clients/probe.ts';
import { PostgresConnection, type Server } from './connection.ts';
import { databaseError } from './errors.ts';
import { runOutside } from './follow-exits.ts';
import type { Driver, ResultText } from './gate.ts';
import { evaluate } from './gate.ts';
import { call } from './literal.ts';
import { isBlockedByFollower, prepareRetry } from './older-follower.ts';
import { checkServer, prepareDatabase, type ServerUse } from './setup.ts';
import { postgresStore } from './store.ts';
import { explainRejection, tokenCheckSql } from './token-check.ts';
import { PostgresLocks } from './transaction-locks.ts';

interface Settings extends ServerUse {
  readonly following?: Following | undefined;
  readonly isolation?: string | undefined;
  readonly poolSize?: number | undefined;
}

/** The default pool size in `pg`. */
const POOL_SIZE = 10;

export function postgresSource(driver: Driver, settings: Settings = {}): DialectSource {
  const createDialect = (host: DialectHost) => new PostgresDialect(driver, host, settings);
  return { name: 'postgres', defaultBackend: findDefaultBackend(driver), createDialect };
}

/** The backend only copies the pool's settings, and opens its own connections. */
function findDefaultBackend({ reveal }: Driver): DefaultBackend | undefined {
  if (!reveal) return undefined;
  return {
    properties: { name: 'postgres', allowsPermanentRecords: true },
    open: async (options) => await openBackend(await toPool(await reveal()), options),
  };
}

function hasBackendSql(schema: string): string {
  // The query doesn't escape the schema name, so we only accept letters, digits, and underscores.
  // A backend can't be installed under any other name anyway.
  return /^\w+$/.test(schema) ? `${versionSql(schema)} is not null` : 'false';
}

class PostgresDialect implements Dialect, Server {
  readonly pool: object;
  readonly poolSize: number;
  readonly tracksChanges: boolean;
  readonly driver: Driver;
  readonly verifier: GrantVerifier;
  readonly isolation: string | undefined;
  readonly ping: Lookup;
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
    this.ping = lookUp(driver, verifier.clock, 'true');
    this.store = postgresStore(this);
    this.#use = settings;
    this.#namespace = context?.namespace ?? '';
    if (context)
      this.#locks = new PostgresLocks(context, (expression) => this.#evaluate(expression));
  }

  /**
   * Only available at `read committed`. At stricter levels, a transaction takes its snapshot before
   * it gets the lock, so it could read stale data.
   */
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
    if ((await this.#readOwnBackendId()) !== other) throw wrongLocksError(backendId, other);
    throw new HoldfastError(
      'backend-mismatch',
      `This database has been keeping its own locks (backend ID ${other}), so it can't accept fencing tokens from ${backendId} yet. ` +
        'To move the locks, stop the processes that use this database and run `holdfast store copy --move POSTGRES_URL LOCKS_URL`. ' +
        'To keep them in PostgreSQL, remove the `locks` option.',
    );
  }

  async findPin(schema = 'holdfast'): Promise<Pin | undefined> {
    // No backend has an empty ID, so this finds the one that would keep a new backend out.
    const other = call('find_other_backend', this.#namespace, '');
    const expression = `pg_catalog.json_build_array(${other}, ${hasBackendSql(schema)})`;
    const result = await evaluateUrgently(this.driver, this.verifier.clock, expression).catch(
      (error) => Promise.reject(error instanceof AggregateError ? error.errors[0] : error),
    );
    const [backendId, hasBackend] = JSON.parse(result!);
    return backendId ? { backendId, isDefault: hasBackend ? undefined : false } : undefined;
  }

  async hasMovedLocks(schema?: string): Promise<boolean> {
    return (await this.#readOwnBackendId(schema))?.startsWith(MOVED_TO) ?? false;
  }

  async #readOwnBackendId(schema = 'holdfast'): Promise<ResultText> {
    if (!(await this.hasBackend(schema))) return undefined;
    // Ignore errors, because this role may never have been allowed to use the backend's schema.
    return await this.#evaluate(`select backend_id from "${schema}".meta`).catch(() => undefined);
  }

  async hasBackend(schema = 'holdfast'): Promise<boolean> {
    return (await this.#evaluate(hasBackendSql(schema))) === 'true';
  }

  createConnection(transaction: Transaction): Connection {
    return new PostgresConnection(this, transaction);
  }

  async checkForeignToken(tx: unknown, tokenCheck: TokenCheck): Promise<void> {
    const send = chooseSender(tx);
    const { token } = tokenCheck.grants[0]!;
    try {
      await ensureSafeDriver(tx);
      // We look for "accepted" followed by the token in the result. The database concatenates those
      // two parts, so the full string isn't in the SQL text. That way, a query object that was
      // built but never run can't pass the check.
      const result = await send(
        `select pg_catalog.concat('accepted', ${tokenCheckSql(tokenCheck)}) as proof`,
      );
      ensureNotVersion3(result);
      if (inspect(result, { depth: 4 }).includes(`accepted${token}`)) return;
    } catch (error) {
      if (isBlockedByFollower(error))
        throw await prepareRetry(this.driver, this.verifier.clock, tokenCheck);
      throw explainRejection(databaseError(error), tokenCheck.grants, this.verifier);
    }
    throw invalidArgument(
      'The function passed as `tx` must run the statement and return its rows.',
    );
  }

  async prune({ beforeMs, tokenMax }: Sweep): Promise<boolean> {
    const unusedMs = this.verifier.clock.wall() - beforeMs;
    return (await this.#evaluate(call('prune', unusedMs, tokenMax))) !== 'false';
  }

  ensureCanJoin(): void {
    if (this.#isReadCommitted) return;
    throw invalidArgument(
      "Can't join a transaction whose isolation level is stricter than \"read committed\", because it wouldn't see writes by the second lock's previous holder. Take all the locks at once with withLock([a, b], callback).",
    );
  }

  #evaluate(expression: string): Promise<ResultText> {
    return evaluate(this.driver, this.verifier.clock, expression);
  }
}
