/**
 * Leases for calls of the Lock and Election services that name none.
 *
 * Each call gets its own lease, because calls with the same lease count as one holder. The server renews the lease,
 * since the client does not know it. The lease ends with the client's connection, login or permission, or when no key
 * is attached to it any more. It also ends if the client gave up before it received the lock, because the client then
 * does not know the key. A connection can have thousands of leases, so they are revoked one at a time, and connections
 * take turns.
 *
 * Clients of the JSON gateway do not control their connections. Their leases last 60 seconds from the grant of the
 * lock, as in etcd, or until it is released.
 */
import { type Clock, inBackground } from '../../base/clock.ts';
import type { QueueKey } from '../../base/collections/round-robin.ts';
import { HoldfastError } from '../../model/errors.ts';
import { prefixRange } from '../../model/range.ts';
import type { LeaseId } from '../../model/transaction.ts';
import { TimeSlicer } from '../../wire/net/limits/time-slicer.ts';
import type { Identity } from '../access/authorizer.ts';
import type { Backend, FirstKeysRequest, ServiceEngine } from '../backend.ts';
import type { Call } from '../call.ts';

const TTL_MS = 15_000;
const GATEWAY_TTL_MS = 60_000;
/** Each lease takes memory and needs a renewal every five seconds, even after its call has ended. */
const CLIENT_LEASES_MAX = 4_096;
const ANY_KEY: FirstKeysRequest = { keys: true, firstIn: [prefixRange(new Uint8Array(0))] };

interface ConnectionLease {
  readonly id: LeaseId;
  readonly engine: ServiceEngine;
  readonly identity: Identity;
  readonly queueKey: QueueKey;
  /** The call still runs, and may not have attached its key yet. */
  isClaiming: boolean;
  /** It is not renewed any more, and expires. */
  isLeftToExpire: boolean;
  cancelRenewal?: () => void;
  removeEndListener?: () => void;
  removeUnreceivedListener?: (() => void) | undefined;
}

export class ConnectionLeases {
  readonly #backend: Backend;
  /** Its timers do not keep the process running, because a lease may outlive the server. */
  readonly #clock: Clock;
  readonly #leases = new Map<LeaseId, ConnectionLease>();
  /**
   * The number of leases of each user, or of each network for anonymous clients. Includes those that are being granted.
   */
  readonly #counts = new Map<string, number>();
  readonly #timeSlicer: TimeSlicer;

  constructor(backend: Backend) {
    this.#backend = backend;
    this.#clock = inBackground(backend.options.clock);
    this.#timeSlicer = new TimeSlicer(this.#clock);
  }

  /** Runs `claim` with a new lease. If `claim` fails, the lease ends at once. */
  async claim<T>(call: Call, claim: (id: LeaseId) => Promise<T>): Promise<T> {
    const lease = await this.#grant(call);
    try {
      const claimed = await claim(lease.id);
      lease.isClaiming = false;
      lease.removeUnreceivedListener = call.onUnreceived?.(() => this.#end(lease));
      if (call.isGateway) await this.#leaveToExpire(lease);
      return claimed;
    } catch (error) {
      this.#end(lease);
      throw error;
    }
  }

  /** Call this when a claim was released, so that its lease ends before the next renewal. */
  onClaimReleased(id: LeaseId | undefined): void {
    const lease = id === undefined ? undefined : this.#leases.get(id);
    if (lease) void this.#renewInTurn(lease);
  }

  async #grant(call: Call): Promise<ConnectionLease> {
    const { identity, connection, isGateway } = call;
    const engine = this.#backend.view(call);
    const queueKey = { group: call.queueKey.group, member: connection };
    const id = await this.#grantWithinLimit(call, queueKey.group);
    const state = { isClaiming: true, isLeftToExpire: false };
    const lease: ConnectionLease = { id, engine, identity, queueKey, ...state };
    this.#leases.set(id, lease);
    this.#scheduleRenewal(lease);
    // No closure of this method may refer to `call`, which would then stay in memory with the lease.
    if (!isGateway) lease.removeEndListener = connection.onEnd(() => this.#end(lease));
    return lease;
  }

  async #grantWithinLimit(call: Call, group: string): Promise<LeaseId> {
    const view = this.#backend.authorizedView(call, []);
    const ttlMs = call.isGateway ? GATEWAY_TTL_MS : TTL_MS;
    try {
      if (this.#count(group, 1) > CLIENT_LEASES_MAX) throw tooMany();
      const grant = () => view.grantLease({ ttlMs }, { client: call.queueKey });
      const add = () => this.#backend.userLeases.add(call.identity.user, grant);
      return (await this.#backend.remoteCalls.run('lease of a lock', call, add)).id;
    } catch (error) {
      this.#count(group, -1);
      throw error;
    }
  }

  #count(group: string, change: number): number {
    const count = (this.#counts.get(group) ?? 0) + change;
    if (count > 0) this.#counts.set(group, count);
    else this.#counts.delete(group);
    return count;
  }

  /** Returns false if it was forgotten before. */
  #forget({ id, queueKey }: ConnectionLease): boolean {
    if (!this.#leases.delete(id)) return false;
    this.#count(queueKey.group, -1);
    return true;
  }

  /** Renews the lease for the last time, and forgets it when it has expired. */
  async #leaveToExpire(lease: ConnectionLease): Promise<void> {
    lease.isLeftToExpire = true;
    lease.cancelRenewal?.();
    const forget = (): unknown => this.#forget(lease);
    lease.cancelRenewal = this.#clock.wakeAt(this.#clock.now() + GATEWAY_TTL_MS, forget);
    const renew = (): Promise<unknown> => lease.engine.keepAlive(lease.id);
    await this.#backend.remoteCalls.run('renewal of a lock', lease, renew);
  }

  #scheduleRenewal(lease: ConnectionLease): void {
    if (lease.isLeftToExpire) return;
    lease.cancelRenewal?.();
    if (!this.#leases.has(lease.id)) return;
    const atMs = this.#clock.now() + TTL_MS / 3;
    lease.cancelRenewal = this.#clock.wakeAt(atMs, () => void this.#renewInTurn(lease));
  }

  #renewInTurn(lease: ConnectionLease): Promise<void> {
    return this.#backend.remoteCalls.run('renewal of a lock', lease, () => this.#renew(lease));
  }

  async #renew(lease: ConnectionLease): Promise<void> {
    try {
      // Renew first, because `#isNeeded` may have to wait for the long reads of other clients.
      if (!lease.isLeftToExpire) await lease.engine.keepAlive(lease.id);
      if (!(await this.#isNeeded(lease))) this.#end(lease);
    } catch (error) {
      if (HoldfastError.is(error, 'lease-not-found')) this.#end(lease);
    }
    this.#scheduleRenewal(lease);
  }

  async #isNeeded({ id, engine, identity, isClaiming }: ConnectionLease): Promise<boolean> {
    const { keys = [] } = isClaiming ? {} : await engine.leaseInfo(id, ANY_KEY);
    if (!isClaiming && keys.length === 0) return false;
    const requirements = keys.map((key) => ({ right: 'write', range: { key } }) as const);
    try {
      this.#backend.authorizeAgain({ identity }, engine, requirements);
      return true;
    } catch {
      return false;
    }
  }

  #end(lease: ConnectionLease): void {
    if (!this.#forget(lease)) return;
    lease.cancelRenewal?.();
    lease.removeEndListener?.();
    lease.removeUnreceivedListener?.();
    const revoke = (): Promise<unknown> => lease.engine.revokeLease(lease.id);
    // If this fails, the lease expires, because it is not renewed any more.
    this.#timeSlicer
      .turn(lease.queueKey)
      .then(() => this.#backend.remoteCalls.run('clean-up', lease, revoke))
      .catch(() => {});
  }
}

function tooMany(): HoldfastError {
  const text = `this client has ${CLIENT_LEASES_MAX} locks or campaigns without a lease: grant a lease, and name it in these calls`;
  return new HoldfastError('resource-exhausted', text);
}
