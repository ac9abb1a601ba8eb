/**
 * Implements the key-value contract as a client for an etcd cluster.
 *
 * The contract mirrors etcd's operations, so most of this code just converts requests and
 * responses. It also checks every response for signs of a restore (see `epoch/epoch.ts`).
 */

import { type Clock, HoldfastError } from 'holdfast';
import { abortError, backendClosed, systemClock, withOutcome } from 'holdfast/backend';
import { abortable, inBackground } from 'holdfast/internal';
import type { CallOptions, Capabilities, Kv, RaiseOptions, TxnOptions } from '../kv/contract.ts';
import { epochChanged } from '../kv/errors.ts';
import { type Lease, type LeaseRequest, leaseNotFound } from '../kv/lease.ts';
import type { Header, LeaseId, TxnRequest, TxnResult } from '../kv/transaction.ts';
import { attachesLease, countBytes, mayWrite } from '../kv/txn-contents.ts';
import type { WatchBatch, WatchRequest } from '../kv/watch.ts';
import { Channel } from './channel.ts';
import { type EtcdConfig, hasRestrictedRights } from './config.ts';
import { nameDeniedKeys } from './denied-keys.ts';
import { compareEpoch } from './epoch/comparison.ts';
import { Epoch, type RequestStart } from './epoch/epoch.ts';
import { EpochRequests } from './epoch/requests.ts';
import { toResult, toTxnMessage } from './grpc/convert.ts';
import type { CallEffect } from './grpc/errors.ts';
import { LEASE_GRANT, LEASE_REVOKE, LEASE_TIME_TO_LIVE, TXN } from './grpc/messages.ts';
import { readVersion } from './member-status.ts';
import { RenewalTimeouts, renewLease } from './renew-lease.ts';
import { watchSpace } from './space-warning.ts';
import { versionWarning } from './versions.ts';
import { Watches } from './watches.ts';

// etcd's default limits.
const REQUEST_BYTES_MAX = 1.5 * 2 ** 20;
const OPERATIONS_MAX = 128;
const LEASE_TTL_SECONDS_MIN = 2;

const WATCH_BYTES_MAX = 32 * 2 ** 20;

export class EtcdKv implements Kv {
  readonly capabilities: Capabilities;
  readonly #clock: Clock;
  readonly #channel: Channel;
  readonly #epoch = new Epoch();
  readonly #epochRequests: EpochRequests;
  readonly #watches: Watches;
  readonly #renewalTimeouts: RenewalTimeouts;
  #stopWatchingSpace: (() => void) | undefined;
  #isClosed = false;

  /** Connects to the cluster and reads its epoch. */
  static async open(config: EtcdConfig): Promise<EtcdKv> {
    const kv = new EtcdKv(config);
    try {
      await abortable(kv.#connect(config), config.signal);
      return kv;
    } catch (error) {
      await kv.close();
      throw config.signal?.aborted ? abortError(config.signal, 'rejected') : error;
    }
  }

  private constructor(config: EtcdConfig) {
    const clock = config.clock ?? systemClock;
    const channel = new Channel(config, clock);
    this.#clock = clock;
    this.#channel = channel;
    this.#renewalTimeouts = new RenewalTimeouts(channel.attemptTimeoutMs);
    this.#epochRequests = new EpochRequests(channel, this.#epoch, clock, () =>
      this.#watches.failAll(epochChanged()),
    );
    this.#watches = new Watches({
      channel,
      clock: inBackground(clock),
      bufferedBytesMax: config.watchBytesMax ?? WATCH_BYTES_MAX,
      toHeader: (header) => this.#epoch.header(header),
      readLatestHeader: (seen) => this.#epochRequests.readLatestHeader(seen),
    });
    this.capabilities = {
      requestBytesMax: config.requestBytesMax ?? REQUEST_BYTES_MAX,
      // Checking the epoch number may take one more level of nesting (`epoch/comparison.ts`).
      operationsMax: (config.operationsMax ?? OPERATIONS_MAX) - 1,
      skipsNestedPermissions: hasRestrictedRights(config),
    };
  }

  async #connect({ onWarning }: EtcdConfig): Promise<void> {
    this.#channel.onReplaced((connection) => this.#watches.leave(connection));
    const warn = onWarning ?? ((message: string) => process.emitWarning(message));
    this.#stopWatchingSpace = watchSpace(this.#channel, this.#clock, warn);
    const version = await readVersion(this.#channel);
    await this.#epochRequests.readLatestHeader();
    const warning = version !== undefined && versionWarning(version);
    if (warning) onWarning?.(warning);
  }

  async txn(request: TxnRequest, options: TxnOptions = {}): Promise<TxnResult> {
    const { operationsMax, requestBytesMax } = this.capabilities;
    checkSize(request, requestBytesMax);
    if (!mayWrite(request)) {
      return await this.#epochRequests.sendRead(request, (read) =>
        this.#send(read, 'read', options),
      );
    }
    if (!attachesLease(request)) return await this.#send(request, 'write', options);
    return await this.#epochRequests.send(async (unchanged) => {
      const guarded = compareEpoch(request, unchanged, operationsMax);
      return guarded.unwrap(await this.#send(guarded.request, 'write', options));
    });
  }

  async *watch(request: WatchRequest, signal: AbortSignal): AsyncGenerator<WatchBatch> {
    this.#begin(signal);
    yield* this.#watches.watch(request, signal);
  }

  async grantLease({ id = 0n, ttlMs }: LeaseRequest, { signal }: CallOptions = {}): Promise<Lease> {
    const start = this.#begin(signal);
    const ttlSeconds = Math.max(Math.ceil(ttlMs / 1_000), LEASE_TTL_SECONDS_MIN);
    const lease = await this.#channel
      .unary(LEASE_GRANT, { id, ttlSeconds }, { effect: 'write', signal })
      .catch((error: unknown) => {
        // Treat this as rejected. Even if the full cluster did grant the lease, it has no keys and
        // nobody knows its ID.
        throw HoldfastError.is(error, 'no-space') ? withOutcome(error, 'rejected') : error;
      });
    const grantedMs = lease.ttlSeconds * 1_000;
    this.#renewalTimeouts.set(lease.id, grantedMs);
    return { header: this.#epoch.confirm(lease.header, start), id: lease.id, ttlMs: grantedMs };
  }

  async keepAlive(id: LeaseId, { signal }: CallOptions = {}): Promise<Lease> {
    this.#begin(signal);
    try {
      const options = { clock: this.#clock, timeoutMs: this.#renewalTimeouts.get(id) };
      const { header, ttlSeconds } = await abortable(
        renewLease(this.#channel, id, options),
        signal,
      );
      if (ttlSeconds <= 0) throw leaseNotFound(id);
      this.#renewalTimeouts.set(id, ttlSeconds * 1_000);
      // Read the epoch number too, so that a client that only renews still notices a restore.
      await abortable(this.#epochRequests.readLatestHeader(), signal);
      return { header: this.#epoch.header(header), id, ttlMs: ttlSeconds * 1_000 };
    } catch (error) {
      throw signal?.aborted ? abortError(signal, 'unknown') : error;
    }
  }

  async revokeLease(id: LeaseId, { signal }: CallOptions = {}): Promise<Header> {
    const start = this.#begin(signal);
    const { header } = await this.#channel.unary(LEASE_REVOKE, { id }, { effect: 'write', signal });
    return this.#epoch.confirm(header, start);
  }

  async leaseInfo(id: LeaseId, { signal }: CallOptions = {}): Promise<Lease> {
    this.#begin(signal);
    const options = { effect: 'read', signal } as const;
    const { header, ttlSeconds } = await this.#channel.unary(LEASE_TIME_TO_LIVE, { id }, options);
    if (ttlSeconds < 0) throw leaseNotFound(id);
    return { header: this.#epoch.header(header), id, ttlMs: ttlSeconds * 1_000 };
  }

  /** Unlike other calls, this works after a restore, because it's how the cluster recovers. */
  async raiseEpoch(epochNumber: number, { signal, above }: RaiseOptions = {}): Promise<Header> {
    if (this.#isClosed) throw backendClosed();
    if (signal?.aborted) throw abortError(signal, 'rejected');
    try {
      return await abortable(this.#epochRequests.raise(epochNumber, { signal, above }), signal);
    } catch (error) {
      throw signal?.aborted ? abortError(signal, 'unknown') : error;
    }
  }

  async close(): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#stopWatchingSpace?.();
    this.#watches.close();
    this.#channel.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Throws if no request may be sent now. Otherwise, returns what `Epoch.confirm` needs later. */
  #begin(signal: AbortSignal | undefined): RequestStart {
    if (this.#isClosed) throw backendClosed();
    if (signal?.aborted) throw abortError(signal, 'rejected');
    const { regressed } = this.#epoch;
    if (!regressed) return this.#epoch.begin();
    this.#epochRequests.recheck();
    throw regressed;
  }

  async #send(request: TxnRequest, effect: CallEffect, options: TxnOptions): Promise<TxnResult> {
    const { signal, readInEpoch } = options;
    const start = this.#begin(signal);
    if (readInEpoch !== undefined && readInEpoch < start.epochNumber) throw epochChanged();
    const { header, succeeded, responses } = await this.#channel
      .unary(TXN, toTxnMessage(request), { effect, signal })
      .catch((error: unknown) => Promise.reject(nameDeniedKeys(error, request)));
    return {
      header: this.#epoch.confirm(header, start),
      succeeded,
      results: responses.map(toResult),
    };
  }
}

/** etcd checks this too, but its error doesn't say how large the request was or what's allowed. */
export function checkSize(request: TxnRequest, bytesMax: number): void {
  const bytes = countBytes(request);
  if (bytes <= bytesMax) return;
  throw new HoldfastError(
    'request-too-large',
    `The request has ${bytes} bytes of keys and values, but etcd's limit is ${bytesMax}.`,
  );
}
