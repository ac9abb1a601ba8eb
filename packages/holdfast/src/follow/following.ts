/**
 * Implements the `follow` option for one PostgreSQL guard. It patches the driver, and turns each
 * running callback into rules for the statements that the callback sends.
 */

import { abortable } from '../base/abort.ts';
import { abortAfter } from '../base/clock.ts';
import type { Database } from '../database/database.ts';
import type { Connection } from '../database/dialect.ts';
import type { CanFollow, Following } from '../database/follow-hook.ts';
import type { SqlClient } from '../database/orms/bridge.ts';
import { unsuitableLibrary } from '../database/orms/foreign.ts';
import { chooseSender } from '../database/orms/senders.ts';
import { evaluateUrgently } from '../database/postgres/clients/beside-pool.ts';
import { findServerError, idleError, STATES } from '../database/postgres/errors.ts';
import { registerExits } from '../database/postgres/follow-exits.ts';
import {
  type Driver,
  evaluate,
  type Query,
  type ResultText,
  type StatementGate,
} from '../database/postgres/gate.ts';
import { call, literal } from '../database/postgres/literal.ts';
import { markOf } from '../database/postgres/token-check.ts';
import type { Transaction } from '../database/transaction.ts';
import type { LockGrant } from '../guard/grants/verified-grant.ts';
import { describeCause, HoldfastError } from '../model/errors.ts';
import { Bypasses } from './bypass.ts';
import { follow } from './follow.ts';
import type { Follower, Replacement } from './follower.ts';
import { CONNECTION_TERMINATED, DATABASE_ID } from './pg/client.ts';
import { ensureNoUnhookedPrisma, hookPg, hookPrisma } from './pg/patch.ts';
import { Predecessors } from './predecessors.ts';
import {
  type Check,
  currentScope,
  type GuardedDatabase,
  listRules,
  READ_ONLY,
  type Rule,
  runAsGuard,
  runInScope,
  runOutside,
} from './scope.ts';

/**
 * These queries only decide which error an already failing call gets, so they must not delay it for
 * long.
 */
const ASK_MS_MAX = 5_000;

export class PostgresFollowing implements Following {
  readonly #driver: Driver;
  readonly #isStrict: boolean;
  readonly #database = { id: '', addresses: new Set<string>() };
  /** Set by `open`, which finishes before the guard is handed out. */
  #host!: Database;
  #bypasses: Bypasses | undefined;

  constructor(driver: Driver, isStrict: boolean) {
    this.#driver = driver;
    this.#isStrict = isStrict;
  }

  async open(database: Database, { client, bridge }: SqlClient): Promise<CanFollow['follow']> {
    this.#host = database;
    this.#bypasses = new Bypasses(database.log, this.#isStrict);
    registerExits({ runOutside, runAsGuard });
    this.#database.id = (await evaluate(this.#driver, database.clock, DATABASE_ID))!;
    hookPg(await this.#driver.findPg!());
    if (client.$transaction) hookPrisma(client);
    ensureNoUnhookedPrisma();
    await probe(this.#database, bridge?.sendToPool ?? chooseSender(client));
    const predecessors = new Predecessors(database.clock, database.log);
    return (subject, callback, options) =>
      follow({ database, following: this, predecessors }, { subject, callback }, options);
  }

  register(connection: Connection, grants: readonly LockGrant[]): void {
    const calls = grants.map((grant) => call('add_follower', markOf(grant)));
    // Cast to text, because Prisma can't read the `void` type.
    (connection as Connection & StatementGate).script.closing.push(
      `select ${calls.map((one) => `${one}::text`)}`,
    );
  }

  run<T>(follower: Follower, callback: () => T): T {
    // Prisma may have been loaded since the guard was opened.
    ensureNoUnhookedPrisma();
    const outer = listRules(currentScope());
    // Fail now, or a timer left behind by a failed callback would accumulate another rule with
    // every call.
    const stopped = outer.find((rule) => rule.isStopped?.());
    if (stopped) throw stopped.createRejection();
    return runInScope({ rules: [...outer, this.#createFence(follower)] }, callback);
  }

  /** Runs a guarded transaction's callback, watching for writes that bypass its `tx`. */
  watch<T>(transaction: Transaction, callback: () => T): T {
    // There's nothing to watch while the guard is opening, because it only runs its own probes.
    if (!this.#bypasses) return callback();
    const rule = this.#bypasses.createRule(this.#database, transaction);
    return runInScope({ rules: [...listRules(currentScope(), 'fence'), rule] }, callback);
  }

  /**
   * Sends one of the guard's own selects with the current scope's fencing checks attached, because
   * the patch skips the guard's queries.
   */
  async sendFenced(query: Query, select: string): Promise<ResultText> {
    const rules = listRules(currentScope(), 'fence').filter(
      ({ database }) => database.id === this.#database.id,
    );
    if (rules.length === 0) return await query(select);
    const checks = rules.map((rule) => rule.createCheck!());
    try {
      const result = await query(
        `${select} where coalesce(${checks.map(({ sql }) => sql)}) is null`,
      );
      if (result !== undefined) return result;
      // A missing row means that a check failed, but not which one. We run each check again,
      // because the follower that was replaced must fail even if its callback swallows this error.
      await Promise.all(checks.map(async (check) => check.settle?.(await this.#ask(check.sql))));
      throw (rules.find((rule) => rule.isStopped?.()) ?? rules.at(-1)!).createRejection();
    } catch (error) {
      if (CONNECTION_TERMINATED.includes(findServerError(Object(error).cause)?.state ?? ''))
        for (const rule of rules) rule.loseTransaction?.(error);
      throw error;
    } finally {
      for (const check of checks) check.settle?.(undefined);
    }
  }

  #createFence(follower: Follower): Rule {
    const calls = follower.grants.map((grant) =>
      call('follow', markOf(grant), grant.token, grant.resource),
    );
    const sql = `coalesce(${calls})`;
    const createCheck = (): Check => {
      if (!follower.mayWrite()) return { sql: READ_ONLY };
      const responded = Promise.withResolvers<void>();
      follower.noteCheck(responded.promise);
      return {
        sql,
        settle(rejection) {
          responded.resolve();
          if (rejection) follower.noteReplaced(JSON.parse(rejection));
        },
      };
    };
    const findReplacement = async (): Promise<Replacement | undefined> => {
      // A successor locks the mark, terminates our connection, and only then replaces this
      // follower. Wait for it to unlock the mark, or we could ask too early.
      await this.#ask(awaitMarksSql(follower.grants));
      const rejection = await this.#ask(sql);
      return rejection ? JSON.parse(rejection) : undefined;
    };
    return {
      kind: 'fence',
      database: this.#database,
      get isLifted() {
        return follower.hasSucceeded;
      },
      idleMs: follower.idleMs,
      createCheck,
      isStopped: () => !follower.mayWrite(),
      loseTransaction: (cause) => follower.noteLoss(lostTransactionError(cause), findReplacement),
      createRejection: () => follower.createRejection(),
    };
  }

  /** Returns `undefined` if the database doesn't respond in time. */
  async #ask(expression: string): Promise<ResultText> {
    const { clock } = this.#host;
    const { signal, unlink } = abortAfter(clock, ASK_MS_MAX, undefined);
    return await abortable(evaluateUrgently(this.#driver, clock, expression), signal)
      .catch(() => undefined)
      .finally(unlink);
  }
}

/** An SQL expression that waits up to a second for the transactions that have locked these marks. */
function awaitMarksSql(grants: readonly LockGrant[]): string {
  const locks = grants.map(
    (grant) =>
      `pg_catalog.pg_advisory_xact_lock_shared(pg_catalog.hashtextextended(${literal(markOf(grant))}, 1216::bigint))::text`,
  );
  return `array[pg_catalog.set_config('lock_timeout', '1000', true), ${locks}]`;
}

function lostTransactionError(cause: unknown): HoldfastError {
  if (findServerError(cause)?.state === STATES.idleTimeout) return idleError(cause, {});
  const text = `A database connection was lost during a transaction inside holdfast.follow, so that transaction may not have committed: ${describeCause(cause)}`;
  return new HoldfastError('unavailable', text, { cause });
}

/**
 * Verifies that checks really get attached to the application's statements. Throws `unsupported` if
 * they don't.
 */
async function probe(database: GuardedDatabase, send: (text: string) => unknown): Promise<void> {
  const reason =
    "`follow` can't see its statements (it may be using another copy of pg, or pipeline mode)";
  const rule = {
    kind: 'fence' as const,
    database,
    isLifted: false,
    createCheck: (): Check => ({
      sql: 'null',
      settle(result) {
        rule.isLifted = result === null;
      },
    }),
    createRejection: () => unsuitableLibrary(reason),
  };
  const cause = await runInScope(
    { rules: [rule] },
    async () => void (await send('select 1')),
  ).catch((error: unknown) => error);
  if (!rule.isLifted) throw unsuitableLibrary(reason, cause);
}
