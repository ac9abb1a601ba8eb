/** `db.follow` takes a lock, commits its mark, and runs work that writes in transactions of its own (ADR 230). */
import { abortable, endOf, linkAbort } from '../base/abort.ts';
import { sleep } from '../base/clock.ts';
import { captureContexts } from '../base/node/async-context.ts';
import { checkSignal } from '../client/limits.ts';
import { Call } from '../database/call.ts';
import type { Database, Request } from '../database/database.ts';
import type { Connection } from '../database/dialect.ts';
import type { DatabaseFollowOptions } from '../database/follow-hook.ts';
import { sortNames } from '../database/leases.ts';
import type { ConnectionDeadline } from '../database/pool/connection-deadline.ts';
import type { WorkContext } from '../database/transaction.ts';
import { ensureCanWrite, type LockGrant } from '../guard/grants/verified-grant.ts';
import { findAttempt } from '../jobs/worker/attempt.ts';
import { invalidArgument, withOutcome } from '../model/errors.ts';
import type { GrantLike } from '../model/grant.ts';
import { checkOptions } from '../model/options.ts';
import { Follower } from './follower.ts';
import type { Predecessors } from './predecessors.ts';

/** What all `follow` calls on one guard share. */
interface FollowHost {
  readonly database: Database;
  readonly following: {
    /** Has the transaction that fences with these grants also record that their holder is a follower. */
    register(connection: Connection, grants: readonly LockGrant[]): void;
    /** Calls `work` in an async context whose transactions can only write while the follower holds its locks. */
    run<T>(follower: Follower, work: () => T): T;
  };
  readonly predecessors: Predecessors;
}

interface Task<T> {
  readonly subject: unknown;
  readonly work: (context: WorkContext) => T | PromiseLike<T>;
}

const LIMITS = { wait: true, signal: true, timeLimit: true } as const;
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
  { subject, work }: Task<T>,
  options: DatabaseFollowOptions = {},
): Promise<T> {
  const { database, predecessors } = host;
  if (typeof work !== 'function') throw invalidArgument('expected follow(name, work, options)');
  // A job has no token, so it gets a lock of its own.
  const attempt = findAttempt(subject);
  const given = attempt ? `jobs/${attempt.row.key}` : subject;
  const names =
    typeof given === 'string' || Array.isArray(given) ? sortNames(database, given) : undefined;
  checkOptions<object>(options, names ? LEASE_OPTIONS : GRANT_OPTIONS);
  checkSignal(options.signal);
  database.contexts.refuseEnclosingTransaction();

  const subjectSignal: AbortSignal | undefined = Object(subject).signal;
  const { signal, unlink } = linkAbort(options.signal, attempt && subjectSignal);
  const call = new Call(database, { ...options, signal });
  const fenceAndRun = async (
    grants: readonly LockGrant[],
    deadline?: ConnectionDeadline,
  ): Promise<T> => {
    for (const grant of grants) ensureCanWrite(grant);
    await fence(host, grants, { waitMs: call.waitMs, signal: call.signal, deadline });
    const patienceMs = Math.min(database.chooseIdleMs(options.ttl), call.waitMs ?? Infinity);
    await predecessors.waitFor(grants, patienceMs / 2, call.signal);
    // A newer attempt may have had the lock before. From now on, it would have to take it from this one.
    await attempt?.ensureCurrent();
    call.hasWorked = true;
    const running = run(host, call, { grants, work, subjectSignal });
    predecessors.track(grants, running);
    // The next attempt needs the lock, even if the work of this one hangs.
    return await abortable(running, attempt && subjectSignal);
  };
  try {
    return await call.run(async () => {
      if (names) return await call.withLeases(names, fenceAndRun);
      const expected = { lock: options.lock, mustKnowLock: true };
      return await fenceAndRun(await database.verifier.verify(subject as GrantLike, expected));
    });
  } catch (error) {
    throw call.hasWorked ? error : withOutcome(error, 'rejected');
  } finally {
    unlink();
  }
}

/** Commits the marks. Afterwards no transaction of an earlier holder is open, or can write again. */
async function fence(
  { database, following }: FollowHost,
  grants: readonly LockGrant[],
  { waitMs, signal, deadline }: Request,
): Promise<void> {
  if (grants.length === 0) return signal?.throwIfAborted();
  const request = { grants, rule: 'fence', isInternal: true, waitMs, signal, deadline } as const;
  await database.enter(request, async ({ driver }) => following.register(driver, grants));
}

interface FencedTask<T> extends Pick<Task<T>, 'work'> {
  readonly grants: readonly LockGrant[];
  readonly subjectSignal: AbortSignal | undefined;
}

/** The caller's signal only asks the work to end. Refusing its writes would leave it half done. */
async function run<T>(host: FollowHost, call: Call, task: FencedTask<T>): Promise<T> {
  const { database, following } = host;
  const { grants, work, subjectSignal } = task;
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
  const start = () => follower.run(() => work({ signal: abortInContext(request.signal) }));
  try {
    return await (grants.length > 0 ? following.run(follower, start) : start());
  } finally {
    // This only ends `keepMarks`, because a follower that has settled ignores a stop.
    stop.controller.abort();
    stop.unlink();
    request.unlink();
  }
}

/** Returns a copy of the signal whose listeners run in the present async context, so that their writes are fenced too. */
function abortInContext(signal: AbortSignal): AbortSignal {
  const controller = new AbortController();
  const resume = captureContexts();
  endOf({ signal }).onEnd(() => resume(() => controller.abort(signal.reason)));
  return controller.signal;
}

/** The transactions of the work write no mark, so `forgetAfter` would take it for unused. */
async function keepMarks(host: FollowHost, follower: Follower, signal: AbortSignal): Promise<void> {
  const { forgetting, clock } = host.database;
  while (forgetting) {
    await sleep(clock, forgetting.intervalMs, signal);
    if (!follower.mayWrite()) return;
    await fence(host, follower.grants, { signal }).catch(() => {});
  }
}
