/**
 * Detects a deadlock between a nested lock and a multi-lock claim. A multi-lock claim keeps its place in all of its
 * lines while it waits.
 *
 *   line of a    the outer grant    locks([a, b])
 *   line of b    locks([a, b])      the nested claim
 *
 * The multi-lock claim joins all its lines atomically. So the cycle is complete when the nested claim joins, and one
 * check is enough.
 */
import { type Bytes, binaryString, fromBinaryString } from '../../base/bytes.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Revision, TxnRequest } from '../../model/transaction.ts';
import type { Interruption } from '../call/interruption.ts';
import type { Grant, GrantKind } from '../grant.ts';
import type { Session } from '../session/session.ts';
import { allGrantsOfCall } from './call-grants.ts';
import { isClaim } from './claim.ts';
import { readClaims } from './read-claims.ts';

/** The check is delayed by this time, because it reads whole lines and most waits end sooner. */
export const DEADLOCK_CHECK_MS = 1_000;
/** The kinds whose lines may contain claims on several locks. */
const EXCLUSIVE: ReadonlySet<GrantKind> = new Set(['lock', 'multi-lock', 'election']);

interface WaitingClaim {
  readonly session: Session;
  readonly name: string;
  /** The prefixes of the lines in which the claim waits. */
  readonly prefixes: readonly Bytes[];
  readonly createRevision: Revision;
  readonly interruption: Interruption;
}

/** Interrupts the wait with `deadlock` if it is in such a cycle. Returns a function that cancels the check. */
export function failOnDeadlock(claim: WaitingClaim): () => void {
  const { session, name, interruption } = claim;
  const held = allGrantsOfCall(session).filter(({ kind }) => EXCLUSIVE.has(kind));
  if (held.length === 0) return () => {};
  const check = async (): Promise<void> => {
    const outer = await findAwaitedGrant(claim, held);
    if (outer) interruption.interrupt(deadlockError(name, outer.name));
  };
  const { clock } = session.authority;
  // Errors of the check are ignored, because the wait itself detects a failing authority.
  return clock.wakeAt(clock.now() + DEADLOCK_CHECK_MS, () => void check().catch(() => {}));
}

/** Returns a grant from `held` that blocks a claim ahead of `claim`. */
async function findAwaitedGrant(
  claim: WaitingClaim,
  held: readonly Grant[],
): Promise<Grant | undefined> {
  const ahead = new Set(await olderClaims(claim, claim.prefixes));
  for (const grant of held) {
    const others = await olderClaims(claim, grant.lockPrefixes.map(fromBinaryString));
    if (grant.held && others.some((id) => ahead.has(id))) return grant;
  }
  return undefined;
}

/** Returns ids of the older claims in these lines. A claim has the same id in all of its lines. */
async function olderClaims(
  { session, createRevision, interruption }: WaitingClaim,
  prefixes: readonly Bytes[],
): Promise<string[]> {
  const txn = (request: TxnRequest) =>
    session.call(() => session.authority.engine.txn(request), interruption);
  const ids: string[] = [];
  for (const prefix of prefixes) {
    for (const kv of (await readClaims(txn, prefix)).kvs) {
      if (kv.createRevision >= createRevision || !isClaim(prefix, kv)) continue;
      ids.push(`${kv.createRevision} ${binaryString(kv.key.subarray(prefix.length))}`);
    }
  }
  return ids;
}

function deadlockError(inner: string, outer: string): HoldfastError {
  const text = `"${inner}" would wait for ever: a claim before it, as of locks([…]), needs "${outer}", which this call holds. Acquire both together with locks([…])`;
  return new HoldfastError('deadlock', text, { cycle: [outer, inner] });
}
