/** Continues a grant that another process has detached. See `line/detached.ts`. */
import { type Bytes, binaryString, utf8 } from '../../base/bytes.ts';
import type { Duration } from '../../model/duration.ts';
import { HoldfastError, withOutcome } from '../../model/errors.ts';
import type { KeyValue, TxnResult } from '../../kv/model/transaction.ts';
import { parseRecord, readWithEra, retryUntilAnswered } from './authority/authority.ts';
import { readNameIfAllowed } from '../../kv/authority-name.ts';
import { linePrefix, sharedLockPrefix } from '../../engine/etcd/keys.ts';
import { applyOnceWithin } from '../apply-once.ts';
import { type ClientContext, withSession, withWaitOptions } from '../context.ts';
import { type Interruption, WAIT_OPTIONS, type WaitOptions } from '../limits.ts';
import { Grant, type GrantInit } from '../grant.ts';
import { claimToken, decodeClaim } from '../../engine/etcd/claim.ts';
import {
  type DetachedGrant,
  endedError,
  findDetached,
  moveClaim,
  parseDetached,
} from './line/detached.ts';
import { hasCreateRevision } from './line/line.ts';
import { Permit } from './semaphore.ts';
import type { Session } from '../session/session.ts';
import { revokeLeases } from '../session/session-lease.ts';

export interface ResumeOptions extends WaitOptions {
  /** The TTL of the session. Default: that of the client. */
  readonly ttl?: Duration | undefined;
}

interface Found {
  readonly detached: DetachedGrant;
  readonly claim: KeyValue;
}

/**
 * Takes over a detached grant, which invalidates its text. After an error with an unknown outcome, the lock may have
 * been released. Errors: `grant-lost`, `token-invalid`, `wrong-lock`.
 */
export function resume(
  context: ClientContext,
  text: string,
  options: ResumeOptions = {},
): Promise<Grant> {
  return withDetached(context, text, options, resumeOn, false);
}

/** Renews a detached grant for its full TTL, and returns that TTL in ms. The text stays valid. */
export function renewDetached(
  context: ClientContext,
  text: string,
  options: WaitOptions = {},
): Promise<number> {
  return withDetached(context, text, options, renew, true);
}

/** Releases a detached grant. A full store cannot resume it, so there its claim is deleted directly. */
export async function releaseDetached(
  context: ClientContext,
  text: string,
  options: WaitOptions = {},
): Promise<void> {
  try {
    return await (await resume(context, text, options)).release();
  } catch (error) {
    if (!HoldfastError.is(error, 'no-space')) throw error;
  }
  const detached = parseDetached(text);
  const key = utf8(detached.key);
  const { applied } = await withWaitOptions(context, options, async (call) => {
    ensureSameAuthority(
      detached,
      await call.race(readNameIfAllowed(context.authority, context.log)),
    );
    const read = () => readWithEra(context.authority, { key });
    const { header, kvs } = await retryUntilAnswered(context.authority, read, call);
    const [claim] = kvs;
    if (!claim || claimToken(claim, header) !== detached.token) throw endedError(detached);
    const compare = [
      hasCreateRevision(key, claim.createRevision),
      { key, target: 'version', result: '=', value: detached.generation } as const,
    ];
    return await applyOnceWithin(context, { compare, success: [{ type: 'delete', key }] }, call);
  });
  if (!applied) throw endedError(detached);
}

/** Renews the lease of a detached claim, and returns its TTL in ms. */
async function renew(
  session: Session,
  { detached, claim: { lease } }: Found,
  interruption: Interruption,
): Promise<number> {
  const { engine } = session.authority;
  try {
    const { ttlMs } = await session.call(() => engine.keepAlive(lease), interruption);
    return ttlMs;
  } catch (error) {
    if (HoldfastError.is(error, 'lease-not-found')) throw endedError(detached);
    // The renewal may have been applied although the call no longer waits for the answer.
    throw interruption.interrupted ? withOutcome(error, 'unknown') : error;
  }
}

/** `isRepeatable`: the work runs again if the session is lost during it. */
async function withDetached<T>(
  context: ClientContext,
  text: string,
  options: ResumeOptions,
  work: (session: Session, found: Found, interruption: Interruption) => Promise<T>,
  isRepeatable: boolean,
): Promise<T> {
  const detached = parseDetached(text);
  const { namespace } = context.authority;
  const { lock, name } = detached;
  if (lock !== namespace + name) {
    const message = `the lock "${lock}" is not "${name}" in the namespace "${namespace}" of this client`;
    throw new HoldfastError('wrong-lock', message);
  }
  let hasBegun = false;
  const mayRetry = (): boolean => isRepeatable || !hasBegun;
  return await withWaitOptions(
    context,
    options,
    (interruption) =>
      withSession(context, { ttl: options.ttl, mayRetry }, interruption, async (session) => {
        ensureSameAuthority(detached, session.authorityName);
        const claim = await findDetached(session, detached, interruption);
        hasBegun = true;
        // The text may have been used in a lost history, and both holders would have the same token and generation.
        if ((decodeClaim(claim.value).era ?? 0) !== session.era) {
          // A restored lock stays taken until its lease ends, because its holder may still run.
          await ensureRenewable(session, { detached, claim }, interruption);
          await interruption.race(deleterOf(session, claim)());
          throw endedError(detached);
        }
        return await work(session, { detached, claim }, interruption);
      }),
    { ...WAIT_OPTIONS, ttl: true },
  );
}

function ensureSameAuthority({ authorityName }: DetachedGrant, here: string | undefined): void {
  if (!authorityName || !here || here === authorityName) return;
  const message = `the grant is of the authority ${authorityName}, and this client is connected to ${here}: use the same URL`;
  throw new HoldfastError('wrong-lock', message);
}

async function resumeOn(
  session: Session,
  { detached, claim }: Found,
  interruption: Interruption,
): Promise<Grant> {
  const { identity, id, authority } = session;
  await ensureRenewable(session, { detached, claim }, interruption);
  const { key, createRevision } = claim;
  const deleteClaim = deleterOf(session, claim);
  const value = utf8(JSON.stringify({ ...parseRecord(claim.value), ...identity }));
  // If the move is applied after the call has failed, the text is invalid, and no process could release the lock.
  const onAppliedLate = (): void => void deleteClaim().catch(() => {});
  const move = { to: { lease: id, value }, onAppliedLate };
  const generation = await moveClaim(session, claim, move, interruption);
  if (generation === undefined) throw endedError(detached);
  // The lease of the detached claim has no keys any more.
  void revokeLeases(authority, [Promise.resolve(claim.lease)]);
  const { kind, name, mode, slot } = detached;
  const init: GrantInit = {
    kind,
    name,
    session,
    key,
    createRevision,
    generation,
    ...(mode && { mode }),
    lockPrefixes: [binaryString(lockPrefixOf(detached, authority.namespace))],
    token: detached.token,
    deleteClaim,
    closeAttempt: () => Promise.resolve(),
  };
  return slot === undefined ? new Grant(init) : new Permit(init, slot);
}

function lockPrefixOf({ kind, name }: DetachedGrant, namespace: string): Bytes {
  if (kind === 'lock') return linePrefix(namespace, name);
  return sharedLockPrefix(namespace, name, kind === 'semaphore' ? kind : 'read-write');
}

/** Returns a function that deletes the claim, unless its key belongs to a later one. */
function deleterOf(session: Session, { key, createRevision }: KeyValue): () => Promise<TxnResult> {
  const compare = [hasCreateRevision(key, createRevision)];
  const end = (): Promise<TxnResult> =>
    session.authority.engine.txn({ compare, success: [{ type: 'delete', key }] });
  return () => session.sendCleanup(end);
}

/**
 * The leases of a restored store cannot be renewed. The texts of its detached grants are invalid, because they may have
 * been used since the backup.
 */
async function ensureRenewable(
  session: Session,
  found: Found,
  interruption: Interruption,
): Promise<void> {
  try {
    await renew(session, found, interruption);
  } catch (error) {
    // The lease may belong to another user.
    if (!HoldfastError.is(error, 'permission-denied')) throw error;
  }
}
