/**
 * Acquires a lock for an HTTP caller. Because callers retry, copies of the same request can run
 * concurrently on different replicas. Only the newest copy waits for the lock and commits the
 * record, and every copy responds with the grant from that record. An earlier copy only retries
 * after the newest one is gone, so copies can't keep interrupting each other.
 */

import type { Hold } from '../../backend/contract.ts';
import { sleep, waitAtMost } from '../../base/clock.ts';
import { acquireOn } from '../../client/acquire.ts';
import type { ClientContext } from '../../client/context.ts';
import { hasTimedOut, withLimits } from '../../client/limits.ts';
import { RESPONSE_MS_MAX, TRY_TIMEOUT_MS } from '../../client/session/requests.ts';
import { notAcquiredError } from '../../client/waiting.ts';
import { HoldfastError } from '../../model/errors.ts';
import { type AcquireRequest, RequestCopy } from './copy.ts';
import { type AcquireRecord, readRecord } from './records.ts';

/**
 * The backoff after an interrupted attempt, so that a persistent fault doesn't cause a busy loop.
 */
const PAUSE_MS = 100;

/**
 * An attempt is `interrupted` if another copy replaces it, or if it loses its session or lock
 * request.
 */
type Outcome = AcquireRecord | 'taken' | 'interrupted';

/**
 * Returns the request's record, whose grant may already be released or lost. Throws `not-acquired`
 * if the lock stays taken, and `conflict` if the key was used with different parameters.
 */
export async function acquire(
  context: ClientContext,
  request: AcquireRequest,
): Promise<AcquireRecord> {
  const record = await findOrCommit(context, request);
  if (record.ttlMs === request.ttlMs && record.holder === request.holder) return record;
  const text =
    'This Idempotency-Key was already used with a different ttlMs or holder. Generate a new key each time you acquire a lock.';
  throw new HoldfastError('conflict', text);
}

async function findOrCommit(
  context: ClientContext,
  request: AcquireRequest,
): Promise<AcquireRecord> {
  const { clock } = context;
  const step = <T>(
    callback: (...args: [ClientContext, AcquireRequest, AbortSignal]) => Promise<T>,
  ) => inTime({ context, request }, (signal) => callback(context, request, signal));
  const startMs = clock.now();
  // Even a request that doesn't wait for the lock needs time for a later copy to finish.
  const untilMs = startMs + Math.max(request.waitMs, RESPONSE_MS_MAX);
  let { waitMs } = request;
  let isOver = false;
  for (;;) {
    // A session is also lost when its user loses access. In that case, this read fails with the
    // real reason.
    const found = await step(readRecord);
    if (found) return found;
    if (isOver) throw await describeTaken(context, request);
    const copy = await step(RequestCopy.open);
    const outcome = await attempt(copy, waitMs);
    if (typeof outcome === 'object') return outcome;
    isOver = outcome === 'taken' || !(await waitForRetry(copy, untilMs));
    waitMs = Math.max(0, startMs + request.waitMs - clock.now());
  }
}

function inTime<T>(
  { context, request }: Pick<RequestCopy, 'context' | 'request'>,
  callback: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  return withLimits(context, { waitTimeout: RESPONSE_MS_MAX, signal: request.signal }, callback);
}

async function attempt(copy: RequestCopy, waitMs: number): Promise<Outcome> {
  const { session, context } = copy;
  const { sessions, clock } = context;
  const leave = async (): Promise<void> => {
    session.lose('closed', 'the request has finished');
    session.batches.abandon(session.signal.reason);
    if (!copy.mayBeCommitted)
      await waitAtMost(clock, TRY_TIMEOUT_MS, sessions.endUnrenewed(session));
  };
  sessions.lastWrites.add(leave);
  try {
    if (!(await inTime(copy, (signal) => copy.writeTicket(signal)))) return 'interrupted';
    await inTime(copy, (signal) => copy.endEarlierCopies(signal));
    const hold = await waitForLock(copy, waitMs);
    return hold ? ((await copy.commit(hold)) ?? 'interrupted') : 'taken';
  } catch (error) {
    if (HoldfastError.is(error, 'not-acquired')) return 'taken';
    const isLost = HoldfastError.is(error, 'session-lost', 'lock-lost');
    if (isLost && !context.closing()) return 'interrupted';
    throw error;
  } finally {
    await leave();
    sessions.lastWrites.delete(leave);
  }
}

/**
 * Returns `undefined` if the lock is taken and `waitMs` is 0, and throws `not-acquired` if a longer
 * wait times out. `waitMs` only limits the wait for other holders, so the backend gets as long to
 * respond as in any other step.
 */
async function waitForLock(
  { context, request: { name, signal }, session }: RequestCopy,
  waitMs: number,
): Promise<Hold | undefined> {
  const { clock, requests, namespace } = context;
  const untilMs = clock.now() + waitMs;
  const waiting = new AbortController();
  let cancelTimer = (): void => {};
  const onQueued = (): void => {
    cancelTimer = clock.wakeAt(untilMs, () => waiting.abort(requests.timeoutError(waitMs)));
  };
  const names = [namespace + name];
  const terms = { name, names, mode: 'exclusive', wait: waitMs > 0, onQueued } as const;
  const lockRequest = await withLimits(
    context,
    { waitTimeout: Math.max(waitMs, RESPONSE_MS_MAX), signal },
    (limit) => acquireOn(context, session, terms, limit),
    { until: waiting.signal },
  ).finally(() => cancelTimer());
  return lockRequest?.holds[0];
}

/** Returns `false` if the request times out first. */
async function waitForRetry(copy: RequestCopy, untilMs: number): Promise<boolean> {
  const { context, request } = copy;
  const wait = untilMs - context.clock.now();
  if (wait <= 0) return false;
  return await withLimits(
    context,
    { waitTimeout: wait, signal: request.signal },
    async (signal) => {
      try {
        await sleep(context.clock, PAUSE_MS, signal);
        await copy.waitForLaterCopies(signal);
        return true;
      } catch (error) {
        if (hasTimedOut(signal)) return false;
        throw error;
      }
    },
  );
}

/** Only reads the holder, because the queue could have thousands of waiters that all time out. */
async function describeTaken(
  { reader, namespace, closed }: ClientContext,
  { name }: AcquireRequest,
): Promise<HoldfastError> {
  const queues = await reader.glanceAt([namespace + name], closed, false);
  return notAcquiredError(name, queues?.[0]?.holders[0]);
}
