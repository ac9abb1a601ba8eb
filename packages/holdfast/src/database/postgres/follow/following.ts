/** The option `follow` of one guard on PostgreSQL: it hooks the driver, and turns running work into rules for its statements. */
import { deferred } from '../../../base/deferred.ts';
import type { LockGrant } from '../../../guard/grants/verified-grant.ts';
import type { Connection, DialectHost, Following } from '../../dialect.ts';
import type { Follower } from '../../follow/follower.ts';
import type { SqlClient } from '../../orms/bridge.ts';
import { unsuitableLibrary } from '../../orms/foreign.ts';
import { chooseSender } from '../../orms/senders.ts';
import type { Transaction } from '../../transaction.ts';
import { markOf } from '../admission.ts';
import { type Answer, type Driver, evaluate, type Query, type StatementGate } from '../gate.ts';
import { call } from '../literal.ts';
import { Bypasses } from './bypass.ts';
import { DATABASE_ID } from './client.ts';
import { hookPg, hookPrisma, refuseUnhookedPrisma } from './hook.ts';
import {
  type Check,
  currentScope,
  type GuardedDatabase,
  listRules,
  READ_ONLY,
  type Rule,
  runInScope,
} from './scope.ts';

export class PostgresFollowing implements Following {
  readonly #driver: Driver;
  readonly #host: DialectHost;
  readonly #bypasses: Bypasses;
  readonly #database = { id: '', addresses: new Set<string>() };

  constructor(driver: Driver, host: DialectHost, isStrict: boolean) {
    this.#driver = driver;
    this.#host = host;
    this.#bypasses = new Bypasses(host.log, isStrict);
  }

  async open({ client, bridge }: SqlClient): Promise<void> {
    this.#database.id = (await evaluate(this.#driver, this.#host.verifier.clock, DATABASE_ID))!;
    hookPg(await this.#driver.findPg!());
    if (client.$transaction) hookPrisma(client);
    refuseUnhookedPrisma();
    await probe(this.#database, bridge?.sendToPool ?? chooseSender(client));
  }

  register(connection: Connection, grants: readonly LockGrant[]): void {
    const calls = grants.map((grant) => call('add_follower', markOf(grant)));
    // Prisma cannot read the type `void`.
    (connection as Connection & StatementGate).script.closing.push(
      `select ${calls.map((one) => `${one}::text`)}`,
    );
  }

  run<T>(follower: Follower, work: () => T): T {
    // Prisma may have been loaded since the opening.
    refuseUnhookedPrisma();
    const outer = listRules(currentScope());
    // A timer that failed work has left would otherwise collect one more rule with each call.
    const stopped = outer.find((rule) => rule.isStopped?.());
    if (stopped) throw stopped.createRefusal();
    return runInScope({ rules: [...outer, createFence(this.#database, follower)] }, work);
  }

  /** Runs the work of a guarded transaction. */
  watch<T>(transaction: Transaction, work: () => T): T {
    const rule = this.#bypasses.createRule(this.#database, transaction);
    return runInScope({ rules: [...listRules(currentScope(), 'fence'), rule] }, work);
  }

  /** Sends a select of the guard, which the hook leaves alone, under the fences of the running code. */
  async sendFenced(query: Query, select: string): Promise<Answer> {
    const rules = listRules(currentScope(), 'fence').filter(
      ({ database }) => database.id === this.#database.id,
    );
    if (rules.length === 0) return await query(select);
    const checks = rules.map((rule) => rule.createCheck!());
    try {
      const answer = await query(
        `${select} where coalesce(${checks.map(({ sql }) => sql)}) is null`,
      );
      if (answer === undefined) throw rules.at(-1)!.createRefusal();
      return answer;
    } finally {
      for (const check of checks) check.settle?.(undefined);
    }
  }
}

function createFence(database: GuardedDatabase, follower: Follower): Rule {
  const calls = follower.grants.map((grant) =>
    call('follow', markOf(grant), grant.token, grant.generation ?? 0, grant.resource),
  );
  const sql = `coalesce(${calls})`;
  const createCheck = (): Check => {
    if (!follower.mayWrite()) return { sql: READ_ONLY };
    const answered = deferred<void>();
    follower.noteCheck(answered.promise);
    return {
      sql,
      settle(refusal) {
        answered.resolve();
        if (refusal) follower.noteReplaced(JSON.parse(refusal));
      },
    };
  };
  return {
    kind: 'fence',
    database,
    get isLifted() {
      return follower.hasSucceeded;
    },
    idleMs: follower.idleMs,
    createCheck,
    isStopped: () => !follower.mayWrite(),
    createRefusal: () => follower.createRefusal(),
  };
}

/** Proves that a check travels with the statements of the application's client. Errors: `unsupported`. */
async function probe(database: GuardedDatabase, send: (text: string) => unknown): Promise<void> {
  const reason =
    'follow does not see its statements: is it on another copy of pg, or in pipeline mode?';
  const rule = {
    kind: 'fence' as const,
    database,
    isLifted: false,
    createCheck: (): Check => ({
      sql: 'null',
      settle(answer) {
        rule.isLifted = answer === null;
      },
    }),
    createRefusal: () => unsuitableLibrary(reason),
  };
  const cause = await runInScope(
    { rules: [rule] },
    async () => void (await send('select 1')),
  ).catch((error: unknown) => error);
  if (!rule.isLifted) throw unsuitableLibrary(reason, cause);
}
