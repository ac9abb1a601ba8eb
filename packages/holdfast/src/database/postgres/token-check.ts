/**
 * Builds the SQL that checks fencing tokens (see `sql/001b-token-check.sql`), and interprets its
 * rejections.
 */
import type { GrantVerifier } from '../../guard/grants/grant-verifier.ts';
import type { LockGrant } from '../../guard/grants/verified-grant.ts';
import { ensureComparable } from '../../guard/marks/mark.ts';
import type { HoldfastError } from '../../model/errors.ts';
import { isTestBackendId } from '../../test-backend-id.ts';
import { type TokenCheck, WAIT_MS } from '../transaction.ts';
import { findServerError, STATES } from './errors.ts';
import { call, callByName } from './literal.ts';

/**
 * Returns a SQL expression that checks each grant's token in order. For the guard's own
 * transactions, pass `idleMs`, and the expression returns a handle for the transaction. Without
 * `idleMs`, it also verifies that the application has a transaction open.
 */
export function tokenCheckSql(tokenCheck: TokenCheck, idleMs?: number): string {
  const calls = tokenCheck.grants.flatMap((grant) => listCalls(grant, tokenCheck, idleMs));
  if (calls.length === 1) return calls[0]!;
  // Building an array evaluates every call, and we return the last result. A select list would be
  // limited to 1,664 calls.
  return `(array[${calls.map((one) => `${one}::text`)}])[${calls.length}]`;
}

/**
 * Returns the name of a grant's high-water mark. Test backends get separate marks (see
 * `sql/001e-tests.sql`).
 */
export function markOf({ backendId, resource }: LockGrant): string {
  return isTestBackendId(backendId) ? `.holdfast/test//~${backendId}/${resource}` : resource;
}

/**
 * Lists the SQL calls for one grant. They terminate older holders' transactions, and then compare
 * the token with the high-water mark.
 */
function listCalls(
  grant: LockGrant,
  { rule, waitMs, graceMs }: TokenCheck,
  idleMs: number | undefined,
): string[] {
  const { token, holder, session, backendId, isReader = false, isPermanent = false } = grant;
  const isTest = isTestBackendId(backendId);
  const namespace = isTest ? `~${backendId}/` : (grant.namespace ?? '');
  const lock = markOf(grant);
  const markWaitMs = waitMs ? waitMs - graceMs : waitMs;
  const isOrdinaryWriter = rule === 'reusable' && !isReader && !isPermanent && !isTest;
  if (isOrdinaryWriter && idleMs !== undefined) {
    const limits = [graceMs, markWaitMs, idleMs];
    return [call('begin_writing', lock, token, holder, session, backendId, namespace, ...limits)];
  }
  const position = { lock, token, backend_id: backendId };
  const presented = {
    ...position,
    rule: isReader ? 'read' : rule,
    holder,
    session,
    namespace,
    is_permanent: isPermanent,
    wait_ms: markWaitMs,
  };
  const isWriter = !isReader && rule !== 'fence';
  return [
    callByName('evict_older_holders', { ...position, is_reader: isReader, grace_ms: graceMs }),
    callByName('evict_follower', { ...position, grace_ms: graceMs }),
    ...(isTest ? [call('begin_test', lock, grant.resource, isWriter, waitMs ?? WAIT_MS)] : []),
    idleMs === undefined
      ? callByName('fence', presented)
      : callByName('begin_fenced', { ...presented, idle_ms: idleMs }),
  ];
}

/** Converts a rejection from the SQL functions into the standard guard error, and reports it. */
export function explainRejection(
  error: HoldfastError,
  grants: readonly LockGrant[],
  verifier: GrantVerifier,
): HoldfastError {
  const { state = '', detail } = findServerError(error) ?? {};
  if (!state.startsWith('HF') || !detail || grants.length === 0) return error;
  const { resource, backendId, mark, ...rest } = JSON.parse(detail);
  const grant = grants.find((one) => one.resource === resource) ?? grants[0]!;
  ensureComparable({ backendId }, grant);
  if (mark !== undefined)
    return verifier.reportRejected(grant, {
      ...rest,
      token: mark,
      isFloor: state === STATES.tooOld,
    });
  // The lock backend in this database says that the grant no longer holds the lock.
  grant.onReject?.(error);
  return error;
}
