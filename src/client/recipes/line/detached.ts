/**
 * Locks that outlive their process. `detach` moves the claim of a grant from the lease of its session to a lease of its
 * own, which is not renewed automatically. A later process finds the claim through the text that `detach` returns.
 *
 * Each move rewrites the key of the claim, and so raises its version. The text contains the version, and only one
 * process can move the claim from that version. Guards see the version as the generation of the grant, and refuse the
 * operations of earlier holders.
 */

import { utf8 } from '../../../base/bytes.ts';
import { HoldfastError } from '../../../model/errors.ts';
import { formatGrant, type GrantRecord, parseGrant, validateGrant } from '../../../model/grant.ts';
import type { KeyValue, LeaseId } from '../../../kv/model/transaction.ts';
import type { Interruption } from '../../limits.ts';
import { applyOnceOnSession } from '../../session/apply.ts';
import type { Session } from '../../session/session.ts';
import { revokeUntilAnswered } from '../../session/session-lease.ts';
import { claimToken } from '../../../engine/etcd/claim.ts';

/** What the text of a detached grant contains. */
export interface DetachedGrant extends GrantRecord {
  readonly key: string;
  readonly generation: number;
}

/** Errors: `token-invalid`. */
export function parseDetached(text: string): DetachedGrant {
  // Callers often pass the name of the lock by mistake.
  const parsed = /^\{/.test(text) ? (parseGrant(text) as Partial<DetachedGrant>) : {};
  if (typeof parsed.key === 'string' && parsed.generation) {
    validateGrant(parsed as DetachedGrant);
    return parsed as DetachedGrant;
  }
  const message =
    'this is not the text of a detached grant: pass what `detach` or `holdfast take` gave. Without it, `forceRelease` and `holdfast break` end a lock';
  throw new HoldfastError('token-invalid', message);
}

/** Returns the text for a later process. Errors: `grant-lost`. */
export async function detachClaim(
  session: Session,
  grant: GrantRecord & { readonly key: string },
  ttlMs: number,
  interruption: Interruption,
): Promise<string> {
  const { authority } = session;
  const claim = await readClaim(session, grant, interruption);
  // If an answer is lost, the lease that it granted stays without keys and expires.
  const lease = await session.call(() => authority.engine.grantLease({ ttlMs }), interruption);
  const { id } = lease;
  try {
    await interruption.race(Promise.resolve(authority.engine.detachLease?.(id)));
    const to = { lease: id, value: claim.value };
    const generation = await moveClaim(session, claim, { to }, interruption);
    if (generation === undefined) throw endedError(grant);
    return formatGrant({ ...grant, generation });
  } catch (error) {
    // Otherwise, if the session is lost now, the lock could stay taken for `ttlMs` although no process has the text.
    void revokeUntilAnswered(authority, lease);
    throw error;
  }
}

/** Returns the claim that the text stands for. Errors: `grant-lost`. */
export async function findDetached(
  session: Session,
  detached: DetachedGrant,
  interruption: Interruption,
): Promise<KeyValue> {
  const claim = await readClaim(session, detached, interruption);
  if (claim.version === detached.generation) return claim;
  throw endedError(detached);
}

async function readClaim(
  session: Session,
  grant: Pick<DetachedGrant, 'key' | 'name' | 'token'>,
  interruption: Interruption,
): Promise<KeyValue> {
  const { engine } = session.authority;
  // Uses a transaction, because on etcd that also reads the current era. The claim must not move to a session of an old
  // era, which the next answer would end.
  const request = { success: [{ type: 'range', key: utf8(grant.key) } as const] };
  const { header, results } = await session.call(() => engine.txn(request), interruption);
  session.ensureAlive(header);
  const [claim] = results.flatMap((result) => (result.type === 'range' ? result.kvs : []));
  if (claim && claimToken(claim, header) === grant.token) return claim;
  throw endedError(grant);
}

/** Returns the new generation, or `undefined` if the claim has changed since it was read. */
export async function moveClaim(
  session: Session,
  { key, modRevision, version }: KeyValue,
  {
    to,
    onAppliedLate,
  }: {
    readonly to: { readonly lease: LeaseId; readonly value: Uint8Array };
    /** See `ApplyRequest`. */
    readonly onAppliedLate?: () => void;
  },
  interruption: Interruption,
): Promise<number | undefined> {
  const request = {
    compare: [{ key, target: 'mod', result: '=', value: modRevision } as const],
    success: [{ type: 'put', key, ...to } as const],
    onAppliedLate,
  };
  const { applied, header } = await applyOnceOnSession(session, request, interruption);
  session.ensureAlive(header);
  return applied ? version + 1 : undefined;
}

export function endedError({ name, token }: Pick<GrantRecord, 'name' | 'token'>): HoldfastError {
  const text = `"${name}", token ${token}: the lock was released or lost, or another process has resumed it`;
  return new HoldfastError('grant-lost', text, { token });
}
