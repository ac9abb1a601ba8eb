/** How a transaction of PostgreSQL holds the locks of the calls that join it. */
import type { Grant } from '../../client/grant.ts';
import type { Lockable } from '../../client/recipes/lockable.ts';
import type { GrantVerifier } from '../../guard/grants/grant-verifier.ts';
import { JoinedCalls, type JoinOptions } from '../joined-calls.ts';
import { commitError, findServerError } from './errors.ts';
import type { FencedDatabase } from './fenced-database.ts';
import type { GuardedTransaction } from './guarded-transaction.ts';
import { literal } from './literal.ts';
import { restOfWait } from './transaction-locks.ts';

interface Parts {
  readonly database: FencedDatabase;
  readonly verifier: GrantVerifier;
  readonly namespace: string;
  lock(name: string): Lockable<Grant>;
  /** Returns false if the name needs a lease. */
  holdInTransaction(name: string, waitMs: number): Promise<boolean>;
}

export function joinLocks(
  outer: GuardedTransaction,
  { database, verifier, namespace, lock, holdInTransaction }: Parts,
): JoinedCalls {
  const { clock } = database;
  const holdLease = async (name: string, options: JoinOptions): Promise<void> => {
    const grant = await lock(name).acquire({ ...options, signal: outer.signal });
    outer.onEnd(grant.release);
    for (const key of grant.claim.keys) outer.hold(key);
    const grants = await verifier.verify(grant, { mustKnowLock: true });
    const admission = { grants, rule: 'reusable', waitMs: undefined, signal: undefined } as const;
    await calls.orStop(database.enterWithin(outer, admission));
  };
  const calls: JoinedCalls = new JoinedCalls(outer, {
    clock,
    namespace,
    async hold(name, waitMs, ttl) {
      const untilMs = clock.now() + waitMs;
      const isHeld = await calls.orStop(holdInTransaction(name, waitMs));
      if (!isHeld) await holdLease(name, { wait: restOfWait(untilMs - clock.now()), ttl });
      // Without a later savepoint, an error of the work would release the name.
      await outer.query('savepoint holdfast_joined');
    },
    async findReleased(joined) {
      const names = literal(joined.map((name) => namespace + name));
      try {
        return await outer.query(
          `select pg_catalog.min(name) as answer from pg_catalog.unnest(${names}) name where not holdfast_guard.is_holder(name)`,
        );
      } catch (error) {
        throw findServerError(error)?.state === '25P02' ? commitError(error) : error;
      }
    },
  });
  return calls;
}
