/**
 * Acquires a lock for an HTTP caller. Copies of one request may run at the same time, on different replicas. Each waits
 * on a session of its own. The first that holds the lock commits the record, and all answer with the grant in it.
 */
import { linkAbort } from '../../base/abort.ts';
import { sleep, waitAtMost } from '../../base/clock.ts';
import { acquireOn } from '../../client/acquire.ts';
import type { ClientContext } from '../../client/context.ts';
import { withLimits } from '../../client/limits.ts';
import { ANSWER_MS_MAX, TRY_TIMEOUT_MS } from '../../client/session/requests.ts';
import type { OwnClaim } from '../../client/session/session.ts';
import { Session } from '../../client/session/session.ts';
import { notAcquiredError } from '../../client/waiting.ts';
import { HoldfastError } from '../../model/errors.ts';
import { DRIFT } from './grants.ts';
import {
  type AcquireId,
  type AcquireRecord,
  hash,
  putRecord,
  readRecord,
  recordKey,
} from './records.ts';

export interface AcquireRequest extends AcquireId {
  readonly holder: string;
  readonly ttlMs: number;
  readonly waitMs: number;
  /** Aborts when the caller disconnects. */
  readonly signal: AbortSignal;
}

/** The pause before each look for the record of another copy. Most acquires have ended by then. */
const COPY_CHECK_MS = 100;

/** The grant in the record may have ended. Errors: `not-acquired`, `conflict`. */
export async function acquire(
  context: ClientContext,
  request: AcquireRequest,
): Promise<AcquireRecord> {
  const step = <T>(work: (...args: [ClientContext, AcquireRequest, AbortSignal]) => Promise<T>) =>
    withLimits(context, { wait: ANSWER_MS_MAX, signal: request.signal }, (signal) =>
      work(context, request, signal),
    );
  const explain = async (error: unknown): Promise<never> => {
    // A session also ends when its user loses access. Then this read fails with that reason.
    if (HoldfastError.is(error, 'session-lost')) await step(readRecord);
    throw error;
  };
  const record =
    (await step(readRecord)) ??
    (await attempt(context, request, await step(openSession)).catch(explain)) ??
    (await step(readRecordOfCopy));
  if (record.ttlMs === request.ttlMs && record.holder === request.holder) return record;
  const text =
    'this Idempotency-Key was used with another ttlMs or holder: make a new one for each acquire';
  throw new HoldfastError('conflict', text);
}

/** Takes the place of the host in a claim, so that the copies of a request recognize each other. */
function requestTag({ secret }: AcquireId): string {
  return `http-${hash(secret).slice(0, 12)}`;
}

/** Unlike the client's own sessions, it stays at the engine when this process stops renewing it. */
async function openSession(
  context: ClientContext,
  request: AcquireRequest,
  signal: AbortSignal,
): Promise<Session> {
  const { engine, requests, clock, namespace } = context;
  const { holder, ttlMs } = request;
  // With the pid of this process, all callers would look like one process that waits for itself.
  const by = { holder, host: requestTag(request), pid: 0 };
  const open = async (limit: AbortSignal) => ({
    sentAtMs: clock.now(),
    ...(await engine.open({ ttlMs, life: 'ttl', by, namespace }, limit)),
  });
  const opened = await requests.retry(open, signal);
  return new Session(context, { ...opened, drift: DRIFT, health: undefined, watchdog: undefined });
}

/** Returns the record if this copy has committed it. */
async function attempt(
  context: ClientContext,
  request: AcquireRequest,
  session: Session,
): Promise<AcquireRecord | undefined> {
  const { sessions, clock } = context;
  let mayBeCommitted = false;
  const leave = async (): Promise<void> => {
    session.lose('closed', 'the request has ended');
    session.batches.abandon(session.signal.reason);
    // After a commit, another copy may have given the grant to the caller.
    if (!mayBeCommitted) await waitAtMost(clock, TRY_TIMEOUT_MS, sessions.endUnrenewed(session));
  };
  sessions.lastWrites.add(leave);
  try {
    const claim = await waitForLock(context, request, session);
    if (!claim) return undefined;
    mayBeCommitted = true;
    const record = await commit(context, request, claim);
    mayBeCommitted = record !== undefined;
    return record;
  } catch (error) {
    mayBeCommitted &&= HoldfastError.from(error).outcome === 'unknown';
    throw error;
  } finally {
    await leave();
    sessions.lastWrites.delete(leave);
  }
}

/** Returns `undefined` if the lock was not free in time, or if another copy has committed. */
async function waitForLock(
  context: ClientContext,
  request: AcquireRequest,
  session: Session,
): Promise<OwnClaim | undefined> {
  const { name, waitMs } = request;
  const terms = {
    name,
    names: [context.namespace + name],
    mode: 'exclusive',
    wait: waitMs > 0,
  } as const;
  const { controller, signal, unlink } = linkAbort(request.signal);
  const withdraw = (): void => controller.abort(notAcquiredError(name, undefined));
  // If the stream fails, the commit still finds the record.
  if (terms.wait) waitForRecord(context, request, signal).then(withdraw, () => {});
  try {
    return await withLimits(context, { wait: waitMs, signal }, (limit) =>
      acquireOn(context, session, terms, limit),
    );
  } catch (error) {
    if (HoldfastError.is(error, 'not-acquired')) return undefined;
    throw error;
  } finally {
    unlink();
    controller.abort();
  }
}

async function waitForRecord(
  context: ClientContext,
  id: AcquireId,
  signal: AbortSignal,
): Promise<void> {
  await sleep(context.clock, COPY_CHECK_MS, signal);
  for await (const { records } of context.reader.followRecords(recordKey(context, id), signal)) {
    if (records.length > 0) return;
  }
}

/** Goes on if the caller disconnects, so that its next copy finds the grant. */
async function commit(
  context: ClientContext,
  request: AcquireRequest,
  { session, token, holds }: OwnClaim,
): Promise<AcquireRecord | undefined> {
  const { holder, ttlMs } = request;
  const record = { token, sessionId: session.id, authorityName: session.authority, holder, ttlMs };
  const key = recordKey(context, request);
  const changes = [putRecord(context, request, record)];
  const { type } = await withLimits(context, { wait: ANSWER_MS_MAX }, (signal) =>
    session.send({ type: 'write', expect: [{ key, version: 0 }], holds, changes }, signal),
  );
  return type === 'written' ? record : undefined;
}

/** Waits while the holder is another copy that has not committed yet. Errors: `not-acquired`. */
async function readRecordOfCopy(
  context: ClientContext,
  id: AcquireId,
  signal: AbortSignal,
): Promise<AcquireRecord> {
  for (;;) {
    const [holder] = (await context.reader.queue(context.namespace + id.name, signal)).holders;
    const record = await readRecord(context, id, signal);
    if (record) return record;
    if (holder?.host !== requestTag(id)) throw notAcquiredError(id.name, holder);
    await sleep(context.clock, COPY_CHECK_MS, signal);
  }
}
