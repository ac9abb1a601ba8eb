/**
 * Implements the `request` and `release` operations. A lock request's fencing token is the revision
 * that created its keys.
 */
import {
  type LockRequestId,
  type RequestOperation,
  type Result,
  sessionEnded,
} from 'holdfast/backend';
import { utf8 } from 'holdfast/internal';
import type { Compare, PlainOperation } from '../../kv/transaction.ts';
import { queueRange } from '../data/keys.ts';
import { encodeDescription } from '../data/lock-request.ts';
import { isFree } from '../data/queues.ts';
import { readQueue } from '../data/read-lock-requests.ts';
import { hasEnded, type Place } from './own-lock-requests.ts';
import { isFatal, type Outcome, type Plan } from './sequence.ts';
import type { Session } from './session.ts';
import { type Ahead, behindOwn, findAhead, newestKeys, takeTurn, waitForTurn } from './turn.ts';

/** How many times a non-waiting request rereads its queues after a key is added concurrently. */
const RACES_MAX = 8;

/**
 * Plans a lock request. An exclusive, non-waiting request first assumes that its queues are empty,
 * which saves a read when they are.
 */
export function planLockRequest(
  session: Session,
  operation: RequestOperation,
): Plan | (() => Promise<Result>) {
  if (operation.wait) return planJoin(session, operation, []);
  if (operation.mode !== 'exclusive') return () => tryRequest(session, operation);
  const plan = planJoin(
    session,
    operation,
    operation.names.map((name) => noKeyAfter(name, 0)),
  );
  const finish = (outcome: Outcome) => {
    if (outcome.succeeded) return plan.finish(outcome);
    plan.cancel?.();
    return tryRequest(session, operation);
  };
  return { ...plan, finish };
}

export function planRelease({ lockRequests, lease }: Session, id: LockRequestId): Plan {
  const places = lockRequests.placesOf(id);
  const success: PlainOperation[] = [];
  for (const place of places) {
    place.waiting?.abort();
    if (!hasEnded(place)) success.push({ type: 'delete', key: place.key });
    if (place.candidateKey) success.push({ type: 'delete', key: place.candidateKey });
  }
  const mayHaveMoved = places.length === 1 && !places[0]!.candidateKey;
  return {
    compare: mayHaveMoved
      ? [{ key: places[0]!.key, target: 'lease', result: '=', value: lease }]
      : [],
    success,
    isOutcomeOptional: true,
    finish({ succeeded }) {
      lockRequests.remove(id, succeeded && !places.some(hasEnded));
      return { type: 'done' };
    },
  };
}

function planJoin(
  session: Session,
  operation: RequestOperation,
  compare: readonly Compare[],
): Plan {
  const { lockRequests, lease } = session;
  const { id, names, mode, value, wait } = operation;
  const description = session.describe(mode, value);
  const previous =
    wait && mode === 'exclusive' && names.length === 1
      ? lockRequests.findEndOfCrowd(names[0]!)
      : undefined;
  const places = lockRequests.create(id, names, description);
  const success: PlainOperation[] = previous ? [] : places.map(newestKeys);
  for (const { key, candidateKey } of places) {
    if (candidateKey) success.push({ type: 'put', key, value: utf8(value!), lease });
    const stored = candidateKey ? { ...description, value: undefined } : description;
    success.push({
      type: 'put',
      key: candidateKey ?? key,
      value: encodeDescription(stored),
      lease,
    });
  }
  const cancel = (): void => lockRequests.remove(id, true);
  const finish = (outcome: Outcome) => finishJoin(session, operation, outcome, previous);
  return { compare, success, cancel, finish };
}

/**
 * Reads the queues and joins them if they're free and no key was added since the read. Unrelated
 * keys with the same prefix can make that comparison too expensive, or make it fail every time. In
 * that case, the request joins unconditionally and leaves again if it lost a race.
 */
async function tryRequest(session: Session, operation: RequestOperation): Promise<Result> {
  for (let races = 0; ; races++) {
    const compare: Compare[] = [];
    for (const name of operation.names) {
      const { header, lockRequests, isLong } = await readQueue(session.read, name);
      if (!isFree(operation.mode, lockRequests)) return { type: 'busy' };
      if (!isLong && races < RACES_MAX) compare.push(noKeyAfter(name, header.revision));
    }
    const plan = planJoin(session, operation, compare);
    const outcome = await commitPlan(session, plan);
    if (outcome.succeeded) return await plan.finish(outcome);
    plan.cancel?.();
  }
}

async function finishJoin(
  session: Session,
  { id, mode, wait }: RequestOperation,
  { revision, results }: Outcome,
  previous: Place | undefined,
): Promise<Result> {
  const places = session.lockRequests.placesOf(id);
  for (const [at, place] of places.entries()) {
    session.lockRequests.markStored(place, revision);
    const newest = results?.[at];
    const ahead =
      newest?.type === 'range'
        ? findAhead(place, revision, newest)
        : previous && behindOwn(place, previous, session.lease);
    if (ahead && typeof mode === 'string' && isFree(mode, ahead.lockRequests))
      place.notice ??= { id, name: place.name, state: 'held' };
    else if (!place.notice) await takeTurnOrWait(session, place, ahead);
  }
  const notices = places.flatMap(({ notice }) => notice ?? []);
  if (wait || notices.length === places.length)
    return { type: 'requested', token: revision + session.tokenOffset, notices };
  const release = planRelease(session, id);
  await commitPlan(session, release).then(release.finish, () =>
    Promise.reject(sessionEnded(session.id)),
  );
  return { type: 'busy' };
}

/**
 * Takes the lock, or starts waiting in the background. The lock request is already stored, so an
 * error here must not be reported as a rejection. The background waiter retries instead.
 */
async function takeTurnOrWait(
  session: Session,
  place: Place,
  known: Ahead | undefined,
): Promise<void> {
  const ahead = await takeTurn(session, place, session.read, known).catch((error): undefined => {
    if (isFatal(error)) throw error;
  });
  session.ensureLive();
  if (!place.notice) void waitForTurn(session, place, ahead);
}

async function commitPlan({ sequence }: Session, plan: Plan): Promise<Outcome> {
  const [outcome] = await sequence.commit([plan]).catch((error) => {
    plan.cancel?.();
    throw error;
  });
  return outcome!;
}

function noKeyAfter(name: string, revision: number): Compare {
  return { ...queueRange(name), target: 'create', result: '<', value: revision + 1 };
}
