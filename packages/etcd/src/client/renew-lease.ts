/** Renews a lease through a stream, because etcd has no unary method for renewals. */

import { type Clock, HoldfastError } from 'holdfast';
import { withOutcome } from 'holdfast/backend';
import type { LeaseId } from '../kv/transaction.ts';
import type { Channel } from './channel.ts';
import { explainDeniedRenewal } from './denied-keys.ts';
import { LEASE_KEEP_ALIVE, type LeaseResponse } from './grpc/messages.ts';

interface RenewalOptions {
  readonly clock: Clock;
  readonly timeoutMs: number;
}

/**
 * Renews a lease. If that fails or times out, the connection may be dead, so the channel fails
 * over.
 */
export async function renewLease(
  channel: Channel,
  id: LeaseId,
  { clock, timeoutMs }: RenewalOptions,
): Promise<LeaseResponse> {
  const response = Promise.withResolvers<LeaseResponse>();
  response.promise.catch(() => {});
  const { stream, connection } = await channel.stream(LEASE_KEEP_ALIVE, {
    onMessage: response.resolve,
    onEnd: response.reject,
  });
  const cancelTimeout = clock.wakeAt(clock.now() + timeoutMs, () =>
    response.reject(new HoldfastError('unavailable', 'The lease renewal timed out.')),
  );
  try {
    stream.send({ id });
    stream.finish();
    return await response.promise;
  } catch (error) {
    stream.cancel();
    if (HoldfastError.is(error, 'unauthenticated')) channel.forgetLogin();
    channel.failOver(connection);
    throw HoldfastError.is(error, 'unavailable')
      ? withOutcome(error, 'unknown')
      : explainDeniedRenewal(error);
  } finally {
    cancelTimeout();
  }
}

/** We remember the timeouts of this many leases, and drop the least recently renewed one first. */
const LEASES_MAX = 1_000;
/** A session waits at most this long for a response, so a longer timeout would be useless. */
const RESPONSE_MS_MAX = 5_000;

/**
 * Gives each lease's renewals a timeout of a quarter of its TTL. That's long enough for a busy
 * member to respond, and still leaves time to try other members before the lease expires.
 */
export class RenewalTimeouts {
  readonly #defaultMs: number;
  readonly #byLeaseMs = new Map<LeaseId, number>();

  constructor(defaultMs: number) {
    this.#defaultMs = defaultMs;
  }

  get(id: LeaseId): number {
    return this.#byLeaseMs.get(id) ?? this.#defaultMs;
  }

  set(id: LeaseId, ttlMs: number): void {
    const timeouts = this.#byLeaseMs;
    timeouts.delete(id);
    timeouts.set(id, Math.min(ttlMs / 4, Math.max(this.#defaultMs, RESPONSE_MS_MAX)));
    if (timeouts.size > LEASES_MAX) timeouts.delete(timeouts.keys().next().value!);
  }
}
