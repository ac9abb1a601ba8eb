/** The Lock and Election services. */

import { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import { type KeyRange, prefixRange } from '../../kv/model/range.ts';
import type { LeaseId } from '../../kv/model/transaction.ts';
import type { Method } from '../../wire/messages/descriptor.ts';
import type { LeaderKey as WireLeaderKey } from '../../wire/messages/gen/election.ts';
import { ElectionService, LockService } from '../../wire/messages/methods.ts';
import {
  plainRpcError,
  rpcError,
  statusOf,
  UNAVAILABLE,
  UNKNOWN,
} from '../../wire/messages/status.ts';
import type { Requirement } from '../access/authorizer.ts';
import type { Backend } from '../backend.ts';
import type { Call } from '../call.ts';
import type { ScheduledKv } from '../limits/kv-calls.ts';
import * as elections from '../locks/elections.ts';
import { linePrefix } from '../locks/line.ts';
import { type Handler, singleRequest, stream, unary } from './service.ts';

export function lockAndElectionServices(backend: Backend): Handler[] {
  return [...lockService(backend), ...electionService(backend)];
}

function lockService(backend: Backend): Handler[] {
  return [
    withPlainErrors(LockService.Lock, async ({ name, lease }, call) => {
      const { key, header } = await waitInLine(backend, { name, lease, call }, (id, wait) =>
        elections.lock(backend.kvCalls.kv(call), { name, lease: id }, wait),
      );
      return { header: backend.header(header), key };
    }),
    withPlainErrors(LockService.Unlock, async ({ key }, call) => {
      const view = backend.authorizedView(call, [{ right: 'write', range: { key } }]);
      const header = await elections.unlock(view, key);
      return { header: backend.header(header) };
    }),
  ];
}

function electionService(backend: Backend): Handler[] {
  const authorizeLeader = (
    own: WireLeaderKey | undefined,
    call: Call,
  ): { readonly own: elections.LeaderKey; readonly view: ScheduledKv } => {
    if (!own) {
      throw invalidArgument('"leader" field must be provided');
    }
    // Read permission is required, too, because the outcome reveals the create revision of the key.
    return { own, view: backend.authorizedView(call, readAndWrite({ key: own.key })) };
  };
  return [
    withPlainErrors(ElectionService.Campaign, async ({ name, lease, value }, call) => {
      const won = await waitInLine(backend, { name, lease, call }, (id, wait) =>
        elections.campaign(backend.kvCalls.kv(call), { name, lease: id, value }, wait),
      );
      return { header: backend.header(won.header), leader: won.leader };
    }),
    withPlainErrors(ElectionService.Proclaim, async ({ leader, value }, call) => {
      const { own, view } = authorizeLeader(leader, call);
      const header = await elections.proclaim(view, own, value);
      return { header: backend.header(header) };
    }),
    withPlainErrors(ElectionService.Resign, async ({ leader }, call) => {
      const { own, view } = authorizeLeader(leader, call);
      const header = await elections.resign(view, own);
      return { header: backend.header(header) };
    }),
    withPlainErrors(ElectionService.Leader, async ({ name }, call) => {
      backend.authorizer.authorize(call.identity, [{ right: 'read', range: rangeOfLine(name) }]);
      const { header, kv } = await elections.leader(backend.kvCalls.kv(call), name, call.signal);
      return { header: backend.header(header), kv };
    }),
    stream(ElectionService.Observe, async function* (requests, call) {
      const { name } = await singleRequest(requests);
      const view = backend.kvCalls.kv(call);
      requireShortName(name, view);
      reserveMemory(call, name);
      const allowed = backend.authorizeUntilRevoked(call, [
        { right: 'read', range: rangeOfLine(name) },
      ]);
      const stop = backend.availability.link(allowed.signal);
      const options = { signal: stop.signal, onHeld: countHeldValues(call) };
      try {
        for await (const { header, kv } of elections.observe(view, name, options)) {
          yield { header: backend.header(header), kv };
        }
      } finally {
        stop.unlink();
        allowed.unlink();
      }
    }),
  ];
}

/** Estimated memory of an observer or a waiting lock request, without its name. */
const WAITING_BYTES = 12_288;
/** Copies of the name in memory: in keys and ranges, here and in the store. */
const NAME_COPIES = 8;
/** The copies of each value in memory: received, decoded, and encoded for the client. */
const VALUE_COPIES = 3;

/** Returns a function that updates the memory that is charged for an observer's values. */
function countHeldValues(call: Call): (bytes: number) => void {
  let counted = 0;
  return (bytes) => {
    const growth = bytes - counted;
    counted = bytes;
    const hasRoom = call.countBytesUntilEnd(VALUE_COPIES * growth);
    if (!hasRoom && growth > 0) throw rpcError('tooManyRequests');
  };
}

function reserveMemory(call: Call, name: Uint8Array): void {
  const hasRoom = call.countBytesUntilEnd(WAITING_BYTES + NAME_COPIES * name.length);
  if (!hasRoom) throw rpcError('tooManyRequests');
}

/** No candidate can campaign under a name that does not fit in a key. Observing it would only waste memory. */
function requireShortName({ length }: Uint8Array, { capabilities }: ScheduledKv): void {
  const { keyBytesMax } = capabilities;
  if (length < keyBytesMax) return;
  throw new HoldfastError(
    'key-too-large',
    `The election name is ${length} bytes long, but it must be shorter than ${keyBytesMax} bytes.`,
  );
}

function readAndWrite(range: KeyRange): Requirement[] {
  return [
    { right: 'write', range },
    { right: 'read', range },
  ];
}

function rangeOfLine(name: Uint8Array): KeyRange {
  return prefixRange(linePrefix(name));
}

/**
 * Gives all errors of a method the gRPC code `unknown`, as etcd does. Clients recognise them by their text.
 * Only `unavailable` keeps its code, so that clients try another server.
 */
function withPlainErrors<M extends Method>(
  method: M,
  run: Parameters<typeof unary<M>>[1],
): Handler {
  return unary(method, async (request, call) => {
    try {
      return await run(request, call);
    } catch (error) {
      const { code, message } = statusOf(error);
      const plainCode = code === UNAVAILABLE ? UNAVAILABLE : UNKNOWN;
      throw plainRpcError(plainCode, message, HoldfastError.from(error).code);
    }
  });
}

interface Requester {
  readonly name: Uint8Array;
  /** 0 if the client has sent no lease. */
  readonly lease: LeaseId;
  readonly call: Call;
}

/**
 * Waits in line until the lock request is granted. When the server becomes unavailable, the wait ends and the lock request
 * stays: a client that calls again with the same lease, on any server, keeps its place. After
 * any other error the lock request is deleted.
 */
async function waitInLine<T>(
  backend: Backend,
  { name, lease, call }: Requester,
  work: (lease: LeaseId, wait: elections.Wait) => Promise<T>,
): Promise<T> {
  reserveMemory(call, name);
  const allowed = backend.authorizeUntilRevoked(call, readAndWrite(rangeOfLine(name)));
  const stop = backend.availability.link(allowed.signal);
  const requestLock = (id: LeaseId): Promise<T> =>
    work(id, {
      signal: stop.signal,
      abandoned: allowed.signal,
      withoutQuotas: backend.kvCalls.withoutQuotas(call),
    });
  try {
    if (lease === 0n) return await requestLock(await grantDefaultLease(backend, call));
    await backend.leaseAccess.authorize(lease, 'write', call);
    return await requestLock(lease);
  } finally {
    stop.unlink();
    allowed.unlink();
  }
}

const DEFAULT_TTL_MS = 60_000;

/** As in etcd, a call that names no lease gets one that is never renewed. */
async function grantDefaultLease(backend: Backend, call: Call): Promise<LeaseId> {
  const view = backend.authorizedView(call, []);
  const grant = () => view.grantLease({ ttlMs: DEFAULT_TTL_MS });
  const add = () => backend.userLeases.add(call.identity.user, grant);
  return (await backend.admission.cheap(call, add)).id;
}
