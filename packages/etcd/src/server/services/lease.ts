/** The Lease service. TTLs are milliseconds in the store and whole seconds on the wire. */

import { HoldfastError } from 'holdfast';
import type { LeaseRenewal } from '../../kv/model/lease.ts';
import { ttlToWire } from '../../wire/messages/convert.ts';
import type {
  LeaseGrantRequest,
  LeaseGrantResponseInit,
  LeaseKeepAliveRequest,
  LeaseKeepAliveResponseInit,
  LeaseRevokeResponseInit,
  LeaseTimeToLiveRequest,
  LeaseTimeToLiveResponseInit,
} from '../../wire/messages/gen/rpc.ts';
import { LeaseService } from '../../wire/messages/methods.ts';
import type { StreamCall } from '../../wire/net/server/grpc-server.ts';
import type { Backend } from '../backend.ts';
import type { Call } from '../call.ts';
import { type Handler, stream, unary } from './service.ts';

/** On the wire, a TTL of 0 means that the lease does not exist. */
const TTL_SECONDS_MIN = 1;

export function leaseService(backend: Backend): Handler[] {
  return [
    unary(LeaseService.LeaseGrant, (request, call) => grant(backend, request, call)),
    unary(LeaseService.LeaseRevoke, (request, call) => revoke(backend, request.ID, call)),
    unary(LeaseService.LeaseTimeToLive, (request, call) => timeToLive(backend, request, call)),
    unary(LeaseService.LeaseLeases, async (_request, call) => {
      backend.requireOperator(call);
      const operator = backend.kvCalls.operator(call);
      if (!operator)
        throw new HoldfastError('unsupported', "This store doesn't support listing leases.");
      const [ids, { header }] = [await operator.leases(), await backend.kvCalls.status()];
      return { header: backend.header(header), leases: ids.map((ID) => ({ ID })) };
    }),
    stream(LeaseService.LeaseKeepAlive, (requests, call) => keepAlives(backend, requests, call), {
      runOnFrames: (frames, call) => framedKeepAlives(backend, frames, call),
    }),
  ];
}

async function grant(
  backend: Backend,
  { ID, TTL }: LeaseGrantRequest,
  call: Call,
): Promise<LeaseGrantResponseInit> {
  backend.authorizer.authorizeGrant(call.identity);
  const view = backend.authorizedView(call, []);
  const ttlMs = Math.max(TTL, TTL_SECONDS_MIN) * 1_000;
  const lease = await backend.userLeases.add(call.identity.user, () =>
    backend.admission.cheap(call, () => view.grantLease({ id: ID, ttlMs })),
  );
  return { header: backend.header(lease.header), ID: lease.id, TTL: ttlToWire(lease.ttlMs) };
}

async function revoke(backend: Backend, ID: bigint, call: Call): Promise<LeaseRevokeResponseInit> {
  await backend.leaseAccess.authorize(ID, 'write', call);
  const view = backend.authorizedView(call, [], [ID]);
  const header = await backend.admission.cheap(call, () => view.revokeLease(ID));
  return { header: backend.header(header) };
}

async function timeToLive(
  backend: Backend,
  { ID, keys }: LeaseTimeToLiveRequest,
  call: Call,
): Promise<LeaseTimeToLiveResponseInit> {
  try {
    await backend.leaseAccess.authorize(ID, keys ? 'read' : 'show', call);
    const view = backend.view(call);
    const info = await (keys
      ? backend.kvCalls.leaseKeys(ID, call)
      : backend.admission.cheap(call, () => view.leaseInfo(ID)));
    if (info.keys) await backend.leaseAccess.authorizeList(ID, info.keys, call);
    return {
      header: backend.header(info.header),
      ID,
      TTL: Math.floor(info.remainingTtlMs / 1_000),
      grantedTTL: ttlToWire(info.grantedTtlMs),
      keys: info.keys,
    };
  } catch (error) {
    if (!HoldfastError.is(error, 'lease-not-found')) throw error;
    const { header } = await backend.kvCalls.status();
    return { header: backend.header(header), ID, TTL: -1 };
  }
}

/** Sends one response per request, in order. If a lease does not exist, its TTL is 0. */
async function* keepAlives(
  backend: Backend,
  requests: AsyncIterable<LeaseKeepAliveRequest>,
  call: Call,
): AsyncGenerator<LeaseKeepAliveResponseInit> {
  for await (const { ID } of backend.availability.abortableRequests(requests, call.signal)) {
    yield await keepAlive(backend, ID, call);
  }
}

function framedKeepAlives(backend: Backend, frames: StreamCall, call: Call): Promise<void> {
  return backend.availability.abortable(call.signal, async () => {
    for await (const first of frames.requests<LeaseKeepAliveRequest>()) {
      for (let next: typeof first | undefined = first; next; next = frames.nextRequestSync()) {
        const { ID } = next;
        const response = keepAliveSync(backend, ID, call) ?? (await keepAlive(backend, ID, call));
        if (!frames.send(response)) await frames.drained();
      }
    }
  });
}

/** Renews without waiting, if access control is off and the store can. This is the common case. */
function keepAliveSync(
  backend: Backend,
  ID: bigint,
  call: Call,
): LeaseKeepAliveResponseInit | undefined {
  const renewal = backend.authorizer.isAccessControlOff
    ? backend.view(call).synchronous?.keepAlive(ID)
    : undefined;
  return renewal && renewed(backend, renewal, call);
}

function keepAlive(backend: Backend, ID: bigint, call: Call): Promise<LeaseKeepAliveResponseInit> {
  return backend.admission.renewal(call, () => renew(backend, ID, call));
}

async function renew(
  backend: Backend,
  ID: bigint,
  call: Call,
): Promise<LeaseKeepAliveResponseInit> {
  try {
    await backend.leaseAccess.authorize(ID, 'renew', call);
    const renewal = await backend.view(call).keepAlive(ID);
    return renewed(backend, renewal, call);
  } catch (error) {
    if (!HoldfastError.is(error, 'lease-not-found')) throw error;
    const { header } = await backend.kvCalls.status();
    return { header: backend.header(header), ID };
  }
}

function renewed(
  backend: Backend,
  { header, id, ttlMs }: LeaseRenewal,
  call: Call,
): LeaseKeepAliveResponseInit {
  call.onRenewal?.();
  return { header: backend.header(header), ID: id, TTL: ttlToWire(ttlMs) };
}
