/**
 * `holdfast.follow` acquires a lock, commits its high-water mark, and then runs a callback that
 * opens its own transactions (ADR 230). A holder that uses `follow` is called a follower.
 */

import { abortable, endOf, linkAbort } from '../base/abort.ts';
import { sleep } from '../base/clock.ts';
import { captureContexts } from '../base/node/async-context.ts';
import { Call } from '../database/call.ts';
import type { Database, OpenTransaction } from '../database/database.ts';
import type { Connection } from '../database/dialect.ts';
import type { FollowOptions } from '../database/follow-hook.ts';
import { sortNames } from '../database/leases.ts';
import type { Request } from '../database/round.ts';
import { transact, transactInternally } from '../database/transact.ts';
import { type CallbackContext, unwrap } from '../database/transaction.ts';
import { ensureCanWrite, type LockGrant } from '../guard/grants/verified-grant.ts';
import { findAttempt } from '../jobs/worker/attempt.ts';
import { invalidArgument, withOutcome } from '../model/errors.ts';
import type { GrantLike } from '../model/grant.ts';
import { checkOptions, checkSignal } from '../model/options.ts';
import { Follower } from './follower.ts';
import type { Predecessors } from './predecessors.ts';

/** What all `follow` calls on one guard share. */
interface FollowHost {
  readonly database: Database;
  readonly following: {
    /** Records the holder as a follower, in the same transaction that fences with these grants. */
    register(connection: Connection, grants: readonly LockGrant[]): void;
    /** Calls `callback` in an async context whose transactions can only write while the follower holds its locks. */
    run<T>(follower: Follower, callback: () => T): T;
  };
  readonly predecessors: Predecessors;
}

interface Task<T> {
  readonly subject: unknown;
  readonly callback: (context: CallbackContext) => T | PromiseLike<T>;
}

const LIMITS = { waitTimeout: true, signal: true, holdTimeout: true } as const;
const LEASE_OPTIONS = {
  ...LIMITS,
  ttl: true,
  within: true,
  guards: true,
  onWait: 'function',
} as const;
const GRANT_OPTIONS = { ...LIMITS, lock: 'string' } as const;

export async function follow<T>(
  host: FollowHost,
  { subject, callback }: Task<T>,
  options: FollowOptions = {},
): Promise<T> {
  const { database, predecessors } = host;
  if (typeof callback !== 'function')
    throw invalidArgument(
      'The callback must be a function. Call `follow(name, callback, options)`.',
    );
  // A job doesn't have a fencing token, so it gets its own lock.
  const attempt = findAttempt(subject);
  const given = attempt ? `jobs/${attempt.row.key}` : subject;
  const names =
    typeof given === 'string' || Array.isArray(given) ? sortNames(database, given) : undefined;
  checkOptions<object>(options, names ? LEASE_OPTIONS : GRANT_OPTIONS);
  checkSignal(options.signal);
  database.contexts.ensureNoEnclosingTransaction();

  const subjectSignal: AbortSignal | undefined = Object(subject).signal;
  const { signal, unlink } = linkAbort(options.signal, attempt && subjectSignal);
  const call = new Call(database, { ...options, signal });
  const verifyGrants = async () => {
    const expected = { lock: options.lock, mustKnowLock: true };
    const grants = await database.verifier.verify(subject as GrantLike, expected);
    for (const grant of grants) ensureCanWrite(grant);
    return grants;
  };
  let hasStarted = false;
  try {
    return await call.run(async () => {
      const grants = await fence(host, call, names ? { leases: names } : { verifyGrants });
      const patienceMs = Math.min(database.chooseIdleMs(options.ttl), call.wait.leftMs ?? Infinity);
      await predecessors.waitFor(grants, patienceMs / 2, call.signal);
      // Check that this attempt still owns its job, because a newer attempt may have held and
      // released the lock before we got it. Any attempt that starts after this check has to take
      // the lock from us.
      await attempt?.ensureCurrent();
      hasStarted = true;
      const running = call.inHoldSpan(() => run(host, call, { grants, callback, subjectSignal }));
      predecessors.track(grants, running);
      // Stop waiting if a job's attempt is aborted, so that the next attempt can get the lock.
      return await abortable(running, attempt && subjectSignal);
    });
  } catch (error) {
    throw withOutcome(error, hasStarted ? 'unknown' : 'rejected');
  } finally {
    unlink();
  }
}

/** Commits the high-water marks. After that, no earlier holder has an open transaction or can write again. */
async function fence(host: FollowHost, call: Call, locks: Request): Promise<readonly LockGrant[]> {
  if (locks.leases?.length === 0) {
    call.signal.throwIfAborted();
    return [];
  }
  const request = { ...locks, rule: 'fence', isInternal: true } as const;
  return unwrap(await transact(call, request, (open) => register(host, open)));
}

async function register(
  { following }: FollowHost,
  { driver, plan }: OpenTransaction,
): Promise<readonly LockGrant[]> {
  following.register(driver, plan.grants);
  return plan.grants;
}

interface FencedTask<T> extends Pick<Task<T>, 'callback'> {
  readonly grants: readonly LockGrant[];
  readonly subjectSignal: AbortSignal | undefined;
}

/**
 * Runs the callback. The caller's signal only asks it to stop, because rejecting its writes would
 * leave it half finished.
 */
async function run<T>(host: FollowHost, call: Call, task: FencedTask<T>): Promise<T> {
  const { database, following } = host;
  const { grants, callback, subjectSignal } = task;
  const follower = new Follower(database, grants, database.chooseIdleMs(call.options.ttl));
  const stop = linkAbort(call.limit?.signal, database.closed);
  const request = linkAbort(
    follower.stopped,
    call.signal,
    call.options.within?.signal,
    subjectSignal,
  );
  endOf(stop).onEnd(() => follower.stop(stop.signal.reason));
  call.limit?.start(grants[0]?.lockName ?? '');
  keepMarks(host, follower, stop.signal).catch(() => {});
  const start = () => follower.run(() => callback({ signal: abortInContext(request.signal) }));
  try {
    return await (grants.length > 0 ? following.run(follower, start) : start());
  } finally {
    // This only stops `keepMarks`, because a follower that has settled ignores `stop`.
    stop.controller.abort();
    stop.unlink();
    request.unlink();
  }
}

/**
 * Returns a copy of the signal whose listeners run in the current async context, so that their
 * writes are fenced too.
 */
function abortInContext(signal: AbortSignal): AbortSignal {
  const controller = new AbortController();
  const resume = captureContexts();
  endOf({ signal }).onEnd(() => resume(() => controller.abort(signal.reason)));
  return controller.signal;
}

/**
 * Refreshes the marks periodically. The callback's transactions don't update them, so
 * `markRetention` would otherwise prune them.
 */
async function keepMarks(host: FollowHost, follower: Follower, signal: AbortSignal): Promise<void> {
  const { pruning, clock } = host.database;
  while (pruning && follower.grants.length > 0) {
    await sleep(clock, pruning.intervalMs, signal);
    if (!follower.mayWrite()) return;
    const request = { verifyGrants: async () => follower.grants, rule: 'fence', signal } as const;
    await transactInternally(host.database, request, (open) => register(host, open)).catch(
      () => {},
    );
  }
}
