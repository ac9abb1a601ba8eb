/** Reports who a lock request is waiting for, through `onWait` and the log. */
import type { LockRequest } from '../backend/contract.ts';
import { HoldfastError } from '../model/errors.ts';
import type { ClientContext } from './context.ts';
import { LONG_WAIT_MS } from './log.ts';
import type { OwnLockRequest } from './session/session.ts';

export interface WaitReport {
  /** The oldest holder. */
  readonly holder: LockRequest | undefined;
  /** How many lock requests are ahead of this one, including the holders. */
  readonly ahead: number;
  /**
   * Set if the call lost its place in the queue because its session was lost. It rejoins with a new
   * session.
   */
  readonly lost?: HoldfastError | undefined;
}

export type OnWait = (report: WaitReport) => void;

interface Wait {
  readonly name: string;
  /** Set for an election candidate, whose long waits are normal. */
  readonly value?: string | undefined;
  readonly onWait?: OnWait | undefined;
  readonly untilMs?: number | undefined;
}

const REPORT_EVERY_MS = 1_000;
/**
 * Once a call times out, it's too late to ask a distant backend who holds the lock. We ask this
 * long before the timeout instead, or halfway through a shorter wait. That read also reveals a
 * grant whose notification was lost.
 */
const LAST_LOOK_MS = 500;
/** Added to the log message if the lock's holder is in this process, which may be a deadlock. */
const SAME_PROCESS_HINT =
  " The holder is another task in this same process, so check that it isn't waiting for this call. If the holder has lost its session, this wait will resolve automatically.";
const NO_HOLDER_HINT =
  ', which has no holder. Either the backend lost data and is giving former holders time to stop, or a transaction just finished';

/** A client's calls that are waiting for the same lock. We log one line for all of them. */
interface Waiters {
  count: number;
  isLogged: boolean;
}

const waitersByClient = new WeakMap<ClientContext, Map<string, Waiters>>();

/** Starts reporting on a wait, and returns a function to call when the wait is over. */
export function reportWait(
  context: ClientContext,
  wait: Wait,
  lockRequest: OwnLockRequest,
): () => void {
  const { clock } = context;
  const sinceMs = clock.now();
  const byName = waitersByClient.get(context) ?? new Map<string, Waiters>();
  const waiters = byName.get(wait.name) ?? { count: 0, isLogged: false };
  waitersByClient.set(context, byName.set(wait.name, waiters));
  waiters.count++;
  let isOver = false;
  let last: WaitReport | undefined;
  let cancelReport = (): void => {};
  const report = async (): Promise<void> => {
    const position = await findPosition(context, lockRequest);
    if (isOver) return;
    cancelReport = clock.wakeAt(clock.now() + REPORT_EVERY_MS, () => void report());
    if (
      !position ||
      (position.ahead === last?.ahead && position.holder?.token === last.holder?.token)
    )
      return;
    last = position;
    tell(wait.onWait, position);
  };
  const cancelLog = clock.wakeAt(sinceMs + LONG_WAIT_MS, async () => {
    if (waiters.isLogged) return;
    waiters.isLogged = true;
    const position = await findPosition(context, lockRequest, false);
    if (isOver) waiters.isLogged = false;
    else logWait(context, wait, position, Math.round(clock.now() - sinceMs));
  });
  const { untilMs = sinceMs } = wait;
  const lookAtMs = untilMs - Math.min(LAST_LOOK_MS, (untilMs - sinceMs) / 2);
  const look = async (): Promise<void> => {
    lockRequest.lastSeenHolder = (await findPosition(context, lockRequest, false))?.holder;
  };
  const cancelLook = lookAtMs > sinceMs ? clock.wakeAt(lookAtMs, look) : undefined;
  if (wait.onWait) void report();
  return () => {
    isOver = true;
    if (--waiters.count === 0) byName.delete(wait.name);
    cancelLog();
    cancelLook?.();
    cancelReport();
  };
}

/**
 * Returns our position in the first queue that has older lock requests, or `undefined` if the read
 * fails. If we don't have a token yet, every request counts as older. If `needsWaiters` is false,
 * only the result's `holder` is accurate.
 */
export async function findPosition(
  { reader, closed }: ClientContext,
  { names, token }: Pick<OwnLockRequest, 'names' | 'token'>,
  needsWaiters = true,
): Promise<WaitReport | undefined> {
  const isOlder = (lockRequest: LockRequest): boolean => token === 0 || lockRequest.token < token;
  // After data loss, a backend may not grant any locks for a while, so a queue can have waiters but
  // no holder.
  const queue = (await reader.glanceAt(names, closed, needsWaiters))?.find(
    ({ holders }) => holders.length === 0 || holders.some(isOlder),
  );
  return (
    queue && {
      holder: queue.holders[0],
      ahead: queue.holders.length + countLeading(queue.waiters, isOlder),
    }
  );
}

/**
 * Uses a binary search, because every waiter in a long queue calls this. Queues are sorted by
 * token.
 */
function countLeading(
  lockRequests: readonly LockRequest[],
  isOlder: (lockRequest: LockRequest) => boolean,
): number {
  let [low, high] = [0, lockRequests.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isOlder(lockRequests[middle]!)) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Calls `onWait` and ignores its errors, so that a broken listener can't interrupt the wait. */
export function tell(onWait: OnWait | undefined, report: WaitReport): void {
  (async () => onWait?.(report))().catch(() => {});
}

function logWait(
  { identity, log }: ClientContext,
  { name, value }: Wait,
  position: WaitReport | undefined,
  waitedMs: number,
): void {
  const isStandby = value !== undefined;
  const lockRequest = position?.holder;
  const withoutHolder = position ? NO_HOLDER_HINT : '';
  const behind = lockRequest ? `, held by ${describeLockRequest(lockRequest)}` : withoutHolder;
  const isOwn =
    !isStandby && lockRequest?.host === identity.host && lockRequest.pid === identity.pid;
  const { holder, heldSinceMs } = lockRequest ?? {};
  const fields = { name, waitedMs, holder, heldSinceMs, ...(isStandby && { isStandby }) };
  log('info', `Waiting for "${name}"${behind}.${isOwn ? SAME_PROCESS_HINT : ''}`, fields);
}

/**
 * Creates the error for a lock that didn't become available in time, even though the backend was
 * reachable.
 */
export function notAcquiredError(name: string, holder: LockRequest | undefined): HoldfastError {
  const by = holder ? `, held by ${describeLockRequest(holder)}` : '';
  return new HoldfastError('not-acquired', `Timed out waiting for "${name}"${by}.`, {
    holder: holder?.holder,
    sinceMs: holder?.heldSinceMs ?? holder?.sinceMs,
  });
}

function describeLockRequest({
  holder,
  session,
  sinceMs,
  heldSinceMs = sinceMs,
}: LockRequest): string {
  const who = holder ?? `session ${session}`;
  return heldSinceMs === undefined ? who : `${who} since ${new Date(heldSinceMs).toISOString()}`;
}
