/** The statement that admits grants (`sql/001b-token-check.sql`), and the meaning of its refusals. */
import type { GrantVerifier } from '../../guard/grants/grant-verifier.ts';
import type { LockGrant } from '../../guard/grants/verified-grant.ts';
import { ensureComparable } from '../../guard/marks/mark.ts';
import type { HoldfastError } from '../../model/errors.ts';
import { isTestBackendId } from '../../test-backend-id.ts';
import { type TokenCheck, WAIT_MS } from '../transaction.ts';
import { findServerError, STATES } from './errors.ts';
import { call, callByName } from './literal.ts';

/**
 * Returns an SQL expression that admits all grants, in order. With `idleMs`, it is for a transaction of the guard, and its
 * value identifies that transaction. Without, it also makes sure that the application has begun one.
 */
export function tokenCheckSql(tokenCheck: TokenCheck, idleMs?: number): string {
  const calls = tokenCheck.grants.flatMap((grant) => listCalls(grant, tokenCheck, idleMs));
  // The array evaluates all calls, and its last element is the value. A select list would hold only 1,664 calls.
  return `(array[${calls.map((one) => `${one}::text`)}])[${calls.length}]`;
}

/** The name of a grant's mark. The backend of a test has marks of its own (`sql/001e-tests.sql`). */
export function markOf({ backendId, resource }: LockGrant): string {
  return isTestBackendId(backendId) ? `.holdfast/test//~${backendId}/${resource}` : resource;
}

/** The calls for one grant: they end the transactions of older holders, and then compare the token with the mark. */
function listCalls(
  grant: LockGrant,
  { rule, waitMs, graceMs }: TokenCheck,
  idleMs: number | undefined,
): string[] {
  const { token, holder, session, backendId, isReader = false } = grant;
  const isTest = isTestBackendId(backendId);
  const namespace = isTest ? `~${backendId}/` : (grant.namespace ?? '');
  const lock = markOf(grant);
  const position = { lock, token, backend_id: backendId };
  const presented = {
    ...position,
    rule: isReader ? 'read' : rule,
    holder,
    session,
    namespace,
    is_permanent: grant.isPermanent ?? false,
    wait_ms: waitMs ? waitMs - graceMs : waitMs,
  };
  const isWriter = !isReader && rule !== 'fence';
  return [
    callByName('make_way', { ...position, is_reader: isReader, grace_ms: graceMs }),
    callByName('evict_follower', { ...position, grace_ms: graceMs }),
    ...(isTest ? [call('begin_test', lock, grant.resource, isWriter, waitMs ?? WAIT_MS)] : []),
    idleMs === undefined
      ? callByName('fence', presented)
      : callByName('begin_fenced', { ...presented, idle_ms: idleMs }),
  ];
}

/** Converts a refusal by the SQL functions into the error that all guards use, and reports it. */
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
  // The backend in this database does not list the grant as a holder.
  grant.onReject?.(error);
  return error;
}
