/**
 * Acquires a lock for an HTTP caller. Copies of one request may run at the same time, on different replicas. Each waits
 * on a session of its own. The first that holds the lock commits the record, and all answer with the grant in it. If
 * that copy does not commit soon, another one takes over its claim.
 */
import { linkAbort } from '../../base/abort.ts';
import { sleep, waitAtMost } from '../../base/clock.ts';
import { acquireOn } from '../../client/acquire.ts';
import type { ClientContext } from '../../client/context.ts';
import { withLimits } from '../../client/limits.ts';
import { ANSWER_MS_MAX, TRY_TIMEOUT_MS } from '../../client/session/requests.ts';
import { notAcquiredError } from '../../client/waiting.ts';
import type { Hold } from '../../engine/contract.ts';
import { HoldfastError } from '../../model/errors.ts';
import { type AcquireRequest, RequestCopy } from './copy.ts';
import { type AcquireRecord, readRecord, recordKey } from './records.ts';

/** The pause before each look at other copies, and before a takeover. Most acquires have ended by then. */
const COPY_CHECK_MS = 100;

/** The grant in the record may have ended. Errors: `not-acquired`, `conflict`. */
export async function acquire(
  context: ClientContext,
  request: AcquireRequest,
): Promise<AcquireRecord> {
  const step = <T>(work: (...args: [ClientContext, AcquireRequest, AbortSignal]) => Promise<T>) =>
    inTime({ context, request }, (signal) => work(context, request, signal));
  const explain = async (error: unknown): Promise<never> => {
    // A session also ends when its user loses access. Then this read fails with that reason.
    if (HoldfastError.is(error, 'session-lost')) await step(readRecord);
    throw error;
  };
  const record =
    (await step(readRecord)) ?? (await attempt(await step(RequestCopy.open)).catch(explain));
  if (record.ttlMs === request.ttlMs && record.holder === request.holder) return record;
  const text =
    'this Idempotency-Key was used with another ttlMs or holder: make a new one for each acquire';
  throw new HoldfastError('conflict', text);
}

function inTime<T>(
  { context, request }: Pick<RequestCopy, 'context' | 'request'>,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  return withLimits(context, { wait: ANSWER_MS_MAX, signal: request.signal }, work);
}

async function attempt(copy: RequestCopy): Promise<AcquireRecord> {
  const { session, context } = copy;
  const { sessions, clock } = context;
  const leave = async (): Promise<void> => {
    session.lose('closed', 'the request has ended');
    session.batches.abandon(session.signal.reason);
    if (!copy.mayBeCommitted)
      await waitAtMost(clock, TRY_TIMEOUT_MS, sessions.endUnrenewed(session));
  };
  sessions.lastWrites.add(leave);
  try {
    await inTime(copy, (signal) => copy.writeTicket(signal));
    const hold = await waitForLock(copy);
    const record = hold && (await copy.commit(hold));
    return record ?? (await inTime(copy, (signal) => findGrantOfCopy(copy, signal)));
  } finally {
    await leave();
    sessions.lastWrites.delete(leave);
  }
}

/** Returns `undefined` if the lock was not free in time, or if another copy has committed. */
async function waitForLock(copy: RequestCopy): Promise<Hold | undefined> {
  const { context, request, session } = copy;
  const { name, waitMs } = request;
  const { controller, signal, unlink } = linkAbort(request.signal);
  let takenOver: Hold | undefined;
  const withdraw = (hold?: Hold): void => {
    takenOver ??= hold;
    controller.abort(notAcquiredError(name, undefined));
  };
  // If a stream fails, the wait goes on, and the look at the holder after it still finds the other copy.
  const onQueued = (): void => {
    const ignore = (): void => {};
    waitForRecord(copy, signal).then(() => withdraw(), ignore);
    takeOverEarlierClaim(copy, signal).then((hold) => hold && withdraw(hold), ignore);
  };
  const names = [context.namespace + name];
  const terms = { name, names, mode: 'exclusive', wait: waitMs > 0, onQueued } as const;
  try {
    const claim = await withLimits(context, { wait: waitMs, signal }, (limit) =>
      acquireOn(context, session, terms, limit),
    );
    return claim?.holds[0];
  } catch (error) {
    if (HoldfastError.is(error, 'not-acquired')) return takenOver;
    throw error;
  } finally {
    unlink();
    controller.abort();
  }
}

async function waitForRecord(
  { context, request }: RequestCopy,
  signal: AbortSignal,
): Promise<void> {
  await sleep(context.clock, COPY_CHECK_MS, signal);
  const updates = context.reader.followRecords(recordKey(context, request), signal);
  for await (const { records } of updates) if (records.length > 0) return;
}

/** Waits until an earlier copy holds the lock. Returns `undefined` if the queue has none, so that most waiters follow no holders. */
async function takeOverEarlierClaim(
  copy: RequestCopy,
  signal: AbortSignal,
): Promise<Hold | undefined> {
  const { reader, clock, namespace } = copy.context;
  const name = namespace + copy.request.name;
  await sleep(clock, COPY_CHECK_MS, signal);
  const { holders, waiters } = await reader.queue(name, signal);
  const first = [...holders, ...waiters].find((claim) => copy.isOfRequest(claim));
  if (first?.session === copy.session.id) return undefined;
  for await (const [holder] of reader.followHolders(name, signal)) {
    if (!holder || !copy.isOfRequest(holder)) continue;
    await sleep(clock, COPY_CHECK_MS, signal);
    const hold = await copy.takeOver(holder, signal);
    if (hold) return hold;
  }
  return undefined;
}

/** Goes on while the holder is a copy of this request that has not committed. Errors: `not-acquired`. */
async function findGrantOfCopy(copy: RequestCopy, signal: AbortSignal): Promise<AcquireRecord> {
  const { context, request } = copy;
  for (;;) {
    const [holder] = (await context.reader.queue(context.namespace + request.name, signal)).holders;
    const found = await readRecord(context, request, signal);
    if (found) return found;
    if (!holder || !copy.isOfRequest(holder)) throw notAcquiredError(request.name, holder);
    await sleep(context.clock, COPY_CHECK_MS, signal);
    const hold = await copy.takeOver(holder, signal);
    const record = hold && (await copy.commit(hold));
    if (record) return record;
  }
}
