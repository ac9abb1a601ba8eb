/**
 * Checks that a client currently holds a lock or leads an election before we sign its token.
 *
 * A lock request is a key named `<name>/<lease in hex>` and attached to that lease. The oldest
 * request under a name holds the lock, and the rest are waiting. A waiter's token is higher than
 * the holder's, so a guard that accepted it too early would fence off the real holder.
 */

import { HoldfastError, type Token } from 'holdfast';
import { abortError, invalidArgument } from 'holdfast/backend';
import { type Bytes, equalBytes, NAME_LENGTH_MAX, text, utf8 } from 'holdfast/internal';
import { parseLockRequestKey } from '../../backend/data/keys.ts';
import { readOneLockRequest } from '../../backend/data/read-lock-requests.ts';
import { leaseHex } from '../../kv/model/lease.ts';
import { tokenAt } from '../../kv/model/token.ts';
import type { Header, LeaseId, TxnRequest, TxnResult } from '../../kv/model/transaction.ts';
import type { Backend } from '../backend.ts';
import type { Call } from '../call.ts';

export interface LockRequestRef {
  readonly key: Bytes;
  /** 0: the lease that the key names. */
  readonly lease: LeaseId;
  /** 0: any token. Otherwise the lock request must have this one. */
  readonly token: Token;
}

export interface HeldLockRequest {
  readonly header: Header;
  /** The name of the lock or election. Guards identify the resource by it. */
  readonly resource: string;
  readonly lease: LeaseId;
  readonly token: Token;
}

interface ParsedLockRequest {
  readonly resource: string;
  readonly lease: LeaseId;
}

const SLASH = 0x2f;

/**
 * Checks the caller's permission and reads the lock request linearizably. Throws `invalid-argument` if the
 * key is not a lock request, and `lock-lost` if the client does not hold it.
 */
export async function heldLockRequest(
  backend: Backend,
  request: LockRequestRef,
  call: Call,
): Promise<HeldLockRequest> {
  const { key } = request;
  // Creating a lock request takes write permission, so signing it does, too.
  backend.authorizer.authorize(call.identity, [{ right: 'write', range: { key } }]);
  const lockRequest = parseLockRequest(request);
  await requireOwner(backend, lockRequest.lease, call);
  const send = async (read: TxnRequest): Promise<TxnResult> => {
    if (call.signal.aborted) throw abortError(call.signal, 'rejected');
    return await backend.txn(read, call);
  };
  const {
    lockRequest: stored,
    header,
    hasOlder,
  } = await readOneLockRequest(send, lockRequest.resource, key);
  if (stored?.kv.lease !== lockRequest.lease)
    throw notHeld('no lock request was found for this lease');
  if (stored.description.mode !== 'exclusive') {
    throw invalidArgument(
      "Only exclusive locks and elections support signed tokens. Semaphore permits and read locks don't.",
    );
  }
  if (hasOlder) {
    throw notHeld('the lock request is still waiting');
  }
  const token = tokenAt(header, stored.kv.createRevision);
  if (request.token !== 0 && request.token !== token) {
    throw notHeld(`the lock request has token ${token}, not ${request.token}`);
  }
  return { header, resource: lockRequest.resource, lease: lockRequest.lease, token };
}

/** Several users may be able to write the lock request, but only the owner of its lease holds the lock. */
async function requireOwner(backend: Backend, lease: LeaseId, call: Call): Promise<void> {
  const { identity } = call;
  if (backend.authorizer.isAccessControlOff) return;
  const owner = await backend.admission.cheap(call, () =>
    backend.leaseOwners.find(lease, identity.user),
  );
  if (owner !== undefined && owner !== identity.user)
    throw notHeld('the lock request belongs to another user');
}

function parseLockRequest({ key, lease }: LockRequestRef): ParsedLockRequest {
  const slash = key.lastIndexOf(SLASH);
  const named = parseLockRequestKey(text(key))?.lease;
  if (named === undefined || named === 0n) {
    throw invalidArgument('This is not a lock or election key. Expected <name>/<lease in hex>.');
  }
  const resource = resourceOf(key.subarray(0, slash));
  if (lease !== 0n && lease !== named) {
    throw notHeld(
      `the lock request belongs to lease ${leaseHex(named)}, not to ${leaseHex(lease)}`,
    );
  }
  return { resource, lease: named };
}

/**
 * The name as text. It must be valid UTF-8: invalid bytes decode to the same replacement character,
 * so two locks could get one resource name.
 */
function resourceOf(name: Bytes): string {
  const resource = text(name);
  // Many decoders drop a byte order mark at the start, and a guard would then read the name of another lock.
  const isAmbiguous = !equalBytes(utf8(resource), name) || resource.startsWith('\ufeff');
  if (isAmbiguous || resource.length > NAME_LENGTH_MAX) {
    throw invalidArgument(
      `To sign a token, the lock name must be valid UTF-8 and 1 to ${NAME_LENGTH_MAX} characters long.`,
    );
  }
  return resource;
}

function notHeld(why: string): HoldfastError {
  return new HoldfastError(
    'lock-lost',
    `Can't sign the token because the lock is not held: ${why}.`,
  );
}
