/** Tells the caller and the log whom a lock request waits for. */
import type { LockRequest } from '../backend/contract.ts';
import { HoldfastError } from '../model/errors.ts';
import type { ClientContext } from './context.ts';
import { LONG_WAIT_MS } from './log.ts';
import type { OwnLockRequest } from './session/session.ts';

export interface WaitReport {
  /** The oldest holder. */
  readonly holder: LockRequest | undefined;
  /** The number of lock requests before this one, including the holders. */
  readonly ahead: number;
  /** Set if the session was lost, and with it the place in the queue. The call joins again with a new session. */
  readonly lost?: HoldfastError | undefined;
}

export type OnWait = (report: WaitReport) => void;

interface Wait {
  readonly name: string;
  /** Only a candidate waits with a value, and it is normal that it waits for long. */
  readonly value?: string | undefined;
  readonly onWait?: OnWait | undefined;
  readonly untilMs?: number | undefined;
}

const REPORT_EVERY_MS = 1_000;
/**
 * After its limit, a call has no time to ask a distant backend for the holder. So it asks this long before,
 * or halfway through a shorter wait. That read also reveals a grant whose notification was lost.
 */
const LAST_LOOK_MS = 500;
/** Two tasks of one process may wait for each other for ever, or one task for itself. */
const SAME_PROCESS_HINT =
  ', a task of this same process: does it wait for this one? If it has lost its session, this wait ends by itself';
const NO_HOLDER_HINT =
  ', which has no holder: after a loss of data, former holders get time to stop; or a transaction has just ended';

/** The calls of a client that wait for one name. The log gets one line for all of them. */
interface Waiters {
  count: number;
  isLogged: boolean;
}

const waitersByClient = new WeakMap<ClientContext, Map<string, Waiters>>();

/** Returns the function to call when the wait has ended. */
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
 * The position in the first queue that has older lock requests. Without a token, all are older. Undefined if the read fails.
 * Without `needsWaiters`, only its holder is right.
 */
export async function findPosition(
  { reader, closed }: ClientContext,
  { names, token }: Pick<OwnLockRequest, 'names' | 'token'>,
  needsWaiters = true,
): Promise<WaitReport | undefined> {
  const isOlder = (lockRequest: LockRequest): boolean => token === 0 || lockRequest.token < token;
  // After a loss of data, a backend may grant nothing for a time. A queue then has only waiters.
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

/** A binary search, because each waiter of a long queue asks. Queues are in the order of tokens. */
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

/** A listener that fails does not end the wait. */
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
  const behind = lockRequest ? `, behind ${describeLockRequest(lockRequest)}` : withoutHolder;
  const isOwn =
    !isStandby && lockRequest?.host === identity.host && lockRequest.pid === identity.pid;
  const { holder, heldSinceMs } = lockRequest ?? {};
  const fields = { name, waitedMs, holder, heldSinceMs, ...(isStandby && { isStandby }) };
  log('info', `waiting for "${name}"${behind}${isOwn ? SAME_PROCESS_HINT : ''}`, fields);
}

/** The error if the lock was not free in time, although the backend was reachable. */
export function notAcquiredError(name: string, holder: LockRequest | undefined): HoldfastError {
  const by = holder ? `; held by ${describeLockRequest(holder)}` : '';
  return new HoldfastError('not-acquired', `"${name}" was not free in time${by}`, {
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
