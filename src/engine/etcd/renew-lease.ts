/** Renews a lease of etcd, which has no other method for that than a stream. */
import type { Clock } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import { HoldfastError } from '../../model/errors.ts';
import { leaseHex } from '../../model/lease.ts';
import type { LeaseId } from '../../model/transaction.ts';
import type { LeaseKeepAliveResponse } from '../../wire/messages/gen/rpc.ts';
import { LeaseService } from '../../wire/messages/methods.ts';
import type { Channel } from './channel.ts';

/**
 * If there is no answer within `limitMs`, the connection may be dead. Then the next renewal uses another one.
 */
export async function renewLease(
  channel: Channel,
  { id, clock, limitMs }: { id: LeaseId; clock: Clock; limitMs: number },
): Promise<LeaseKeepAliveResponse> {
  const answer = deferred<LeaseKeepAliveResponse>();
  answer.promise.catch(() => {});
  const fail = (message: string): void =>
    answer.reject(new HoldfastError('unavailable', message, { outcome: 'unknown' }));
  const { call, connection } = await channel.stream(LeaseService.LeaseKeepAlive, {
    onMessage: (response) => answer.resolve(response),
    onEnd: (error) => (error ? answer.reject(error) : fail('the server ended the renewal')),
  });
  const cancel = clock.wakeAt(clock.now() + limitMs, () =>
    fail('a renewal was not answered in time'),
  );
  try {
    call.send({ ID: id });
    const response = await answer.promise;
    if (response.TTL > 0) return response;
  } catch (error) {
    channel.replace(connection);
    throw error;
  } finally {
    cancel();
    call.cancel();
  }
  throw new HoldfastError('lease-not-found', `lease ${leaseHex(id)} does not exist`);
}

/** The number of short leases whose limits are kept. The oldest one is forgotten first. */
const LIMITS_MAX = 1_000;

/**
 * The time limits of renewals: at most a quarter of the TTL, so that the next renewals can use another connection
 * before the lease ends.
 */
export class RenewalLimits {
  readonly #usualMs: number;
  readonly #fixedMs: number | undefined;
  readonly #shorterMs = new Map<LeaseId, number>();

  constructor(usualMs: number, fixedMs: number | undefined) {
    this.#fixedMs = fixedMs;
    this.#usualMs = usualMs;
  }

  get(id: LeaseId): number {
    return this.#fixedMs ?? this.#shorterMs.get(id) ?? this.#usualMs;
  }

  set(id: LeaseId, ttlMs: number): void {
    const limits = this.#shorterMs;
    limits.delete(id);
    if (ttlMs / 4 < this.#usualMs) limits.set(id, ttlMs / 4);
    if (limits.size > LIMITS_MAX) limits.delete(limits.keys().next().value!);
  }
}
