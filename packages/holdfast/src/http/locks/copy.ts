/**
 * One copy of an acquire request, either the original or a retry. Its replica can crash while its
 * lock request is queued, and the caller has no way to cancel that lock request. Each copy
 * therefore closes the sessions of all earlier copies before it requests the lock.
 *
 * A copy can't tell a dead replica from a slow one, and it must not revoke a grant that the caller
 * already has. That's why it starts with a write that fails if any copy has committed. The write
 * stores its session ID under two keys:
 *
 * - `newest` is shared by all copies. A commit checks this key's version, so earlier copies can no
 *   longer commit.
 * - The *ticket* is unique to the copy. It lasts as long as the session, so that every later copy
 *   can find that session.
 */

import type { Hold } from '../../backend/contract.ts';
import type { ClientContext } from '../../client/context.ts';
import { withLimits } from '../../client/limits.ts';
import { RESPONSE_MS_MAX } from '../../client/session/requests.ts';
import { Session } from '../../client/session/session.ts';
import { HoldfastError } from '../../model/errors.ts';
import { reservedKey } from '../../model/names.ts';
import type { Token } from '../../model/token.ts';
import { DRIFT } from './grants.ts';
import {
  type AcquireId,
  type AcquireRecord,
  hash,
  putRecord,
  putSigned,
  readSigned,
  recordKey,
} from './records.ts';

export interface AcquireRequest extends AcquireId {
  readonly holder: string;
  readonly ttlMs: number;
  readonly waitMs: number;
  /** Aborts when the caller disconnects. */
  readonly signal: AbortSignal;
}

export class RequestCopy {
  readonly context: ClientContext;
  readonly request: AcquireRequest;
  readonly session: Session;
  /**
   * True if this copy may have stored its grant. Its session must then stay open, because a retry
   * may have returned that grant to the caller.
   */
  mayBeCommitted = false;
  readonly #newestKey: string;
  readonly #ticketPrefix: string;
  /** The version at which this copy wrote its ticket and `newest`. */
  #version: Token = 0;

  /**
   * Unlike the client's own sessions, a copy's session stays open on the backend when this process
   * stops renewing it.
   */
  static async open(
    context: ClientContext,
    request: AcquireRequest,
    signal: AbortSignal,
  ): Promise<RequestCopy> {
    const { backend, requests, clock, namespace } = context;
    const { holder, ttlMs } = request;
    // If we used this process's PID, all callers would look like one process waiting for itself.
    const by = { holder, host: requestTag(request), pid: 0 };
    const open = async (limit: AbortSignal) => ({
      sentAtMs: clock.now(),
      ...(await backend.open({ ttlMs, life: 'ttl', by, namespace }, limit)),
    });
    const opened = await requests.retry(open, signal);
    const init = { ...opened, drift: DRIFT, health: undefined, watchdog: undefined };
    return new RequestCopy(context, request, new Session(context, init));
  }

  private constructor(context: ClientContext, request: AcquireRequest, session: Session) {
    this.context = context;
    this.request = request;
    this.session = session;
    const prefix = context.namespace + reservedKey('http', request.name, requestTag(request));
    this.#newestKey = `${prefix}-newest`;
    this.#ticketPrefix = `${prefix}-ticket-`;
  }

  /** Makes this copy the newest. Returns `false` if a copy has committed. */
  async writeTicket(signal: AbortSignal): Promise<boolean> {
    const { context, request, session } = this;
    const expect = [{ key: recordKey(context, request), version: 0 }];
    const changes = this.#keys.map((key) => putSigned(request, key, session.id));
    const response = await session.send({ type: 'write', expect, holds: [], changes }, signal);
    if (response.type !== 'written') return false;
    this.#version = response.version;
    return true;
  }

  /** Closes the session of every copy with an older ticket, which also cancels its lock request. */
  async endEarlierCopies(signal: AbortSignal): Promise<void> {
    const { backend, reader, requests } = this.context;
    for (const ticket of await reader.list(this.#ticketPrefix, signal)) {
      const earlier = ticket.version < this.#version && readSigned(this.request, ticket);
      if (earlier) await requests.retry((limit) => backend.end(earlier, limit), signal);
    }
  }

  /**
   * Waits until the newest copy commits or gives up. Returns immediately if this copy is the
   * newest.
   */
  async waitForLaterCopies(signal: AbortSignal): Promise<void> {
    const { reader } = this.context;
    for (;;) {
      const { items, epoch } = await reader.records({ exactly: [this.#newestKey] }, signal);
      const [newest] = items;
      if (!newest || readSigned(this.request, newest) === this.session.id) return;
      await reader.waitForChange(newest, epoch, signal);
    }
  }

  /**
   * Stores the grant. This continues even if the caller disconnects, so that a retry can find it.
   * Returns `undefined` if the lock was lost or a later copy has started.
   */
  async commit(hold: Hold): Promise<AcquireRecord | undefined> {
    const { context, request, session } = this;
    const record = {
      token: hold.token,
      sessionId: session.id,
      backendId: session.backendId,
      holder: request.holder,
      ttlMs: request.ttlMs,
    };
    const expect = [
      { key: recordKey(context, request), version: 0 },
      { key: this.#newestKey, version: this.#version },
    ];
    const deletes = this.#keys.map((key) => ({ key, value: null }));
    const changes = [putRecord(context, request, record), ...deletes];
    this.mayBeCommitted = true;
    try {
      const { type } = await withLimits(context, { waitTimeout: RESPONSE_MS_MAX }, (signal) =>
        session.send({ type: 'write', expect, holds: [hold], changes }, signal),
      );
      this.mayBeCommitted = type === 'written';
    } catch (error) {
      this.mayBeCommitted = HoldfastError.from(error).outcome === 'unknown';
      throw error;
    }
    return this.mayBeCommitted ? record : undefined;
  }

  get #keys(): string[] {
    return [this.#newestKey, this.#ticketPrefix + hash(this.session.id).slice(0, 22)];
  }
}

/**
 * Identifies all copies of a request. Anyone who can read the backend sees the tag, but can't forge
 * a request that produces it.
 */
function requestTag({ secret, holder, ttlMs }: AcquireRequest): string {
  return `http-${hash(`${secret} ${ttlMs} ${holder}`).slice(0, 22)}`;
}
