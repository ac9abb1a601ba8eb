/**
 * One copy of a request for a lock. Its replica may die while its claim is in the queue, and the caller has no handle
 * for that claim. So another copy of the same request may take the claim over.
 *
 * A copy cannot tell a dead replica from a slow one, and must not take a claim whose grant the caller already has. So
 * each copy writes a *ticket* before it claims, and can commit only while its ticket exists. A takeover first deletes
 * the holder's ticket, in a write that fails if the holder has committed. A copy without a ticket takes nothing over, so
 * copies cannot pass a claim back and forth.
 */
import type { ClientContext } from '../../client/context.ts';
import { withLimits } from '../../client/limits.ts';
import { ANSWER_MS_MAX } from '../../client/session/requests.ts';
import { Session } from '../../client/session/session.ts';
import type { Change, Claim, Hold } from '../../engine/contract.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';
import { DRIFT } from './grants.ts';
import {
  type AcquireId,
  type AcquireRecord,
  hash,
  putRecord,
  recordKey,
  ticketKey,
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
  /** After a commit, another copy may have given the grant to the caller, so the session must stay. */
  mayBeCommitted = false;
  #ticketVersion: Token = 0;

  /** Unlike the client's own sessions, that of a copy stays at the engine when this process stops renewing it. */
  static async open(
    context: ClientContext,
    request: AcquireRequest,
    signal: AbortSignal,
  ): Promise<RequestCopy> {
    const { engine, requests, clock, namespace } = context;
    const { holder, ttlMs } = request;
    // With the pid of this process, all callers would look like one process that waits for itself.
    const by = { holder, host: requestTag(request), pid: 0 };
    const open = async (limit: AbortSignal) => ({
      sentAtMs: clock.now(),
      ...(await engine.open({ ttlMs, life: 'ttl', by, namespace }, limit)),
    });
    const opened = await requests.retry(open, signal);
    const init = { ...opened, drift: DRIFT, health: undefined, watchdog: undefined };
    return new RequestCopy(context, request, new Session(context, init));
  }

  private constructor(context: ClientContext, request: AcquireRequest, session: Session) {
    this.context = context;
    this.request = request;
    this.session = session;
  }

  async writeTicket(signal: AbortSignal): Promise<void> {
    const changes = [{ key: this.#ticketKey(this.session.id), value: '1', isEphemeral: true }];
    const answer = await this.session.send(
      { type: 'write', expect: [], holds: [], changes },
      signal,
    );
    if (answer.type === 'written') this.#ticketVersion = answer.version;
  }

  /** Whether a claim belongs to this or another copy of the request. */
  isOfRequest(claim: Claim): boolean {
    return claim.host === requestTag(this.request) && claim.mode === 'exclusive';
  }

  /** Moves the claim of a copy to this session, with its token. Returns `undefined` if that copy has committed or left. */
  async takeOver(holder: Claim, signal: AbortSignal): Promise<Hold | undefined> {
    const { context, request, session } = this;
    const { token, generation } = holder;
    const hold = { name: context.namespace + request.name, token, generation };
    if (holder.session === session.id) return hold;
    const deleteTicket = { key: this.#ticketKey(holder.session), value: null };
    if (!(await this.#writeIfUncommitted(hold, [deleteTicket], signal))) return undefined;
    const { id } = session.newClaim([hold.name]);
    const { type } = await session.send({ type: 'move', id, hold }, signal);
    return type === 'done' ? { ...hold, generation: generation + 1 } : undefined;
  }

  /** Goes on if the caller disconnects, so that its next copy finds the grant. Returns `undefined` if the hold or the ticket is gone. */
  async commit(hold: Hold): Promise<AcquireRecord | undefined> {
    const { context, request, session } = this;
    const record = {
      token: hold.token,
      generation: hold.generation,
      sessionId: session.id,
      authorityName: session.authority,
      holder: request.holder,
      ttlMs: request.ttlMs,
    };
    const changes = [
      putRecord(context, request, record),
      { key: this.#ticketKey(session.id), value: null },
    ];
    this.mayBeCommitted = true;
    try {
      this.mayBeCommitted = await withLimits(context, { wait: ANSWER_MS_MAX }, (signal) =>
        this.#writeIfUncommitted(hold, changes, signal),
      );
    } catch (error) {
      this.mayBeCommitted = HoldfastError.from(error).outcome === 'unknown';
      throw error;
    }
    return this.mayBeCommitted ? record : undefined;
  }

  /** Writes only while the hold lasts, no copy has committed, and this copy has its ticket. */
  async #writeIfUncommitted(
    hold: Hold,
    changes: readonly Change[],
    signal: AbortSignal,
  ): Promise<boolean> {
    const expect = [
      { key: recordKey(this.context, this.request), version: 0 },
      { key: this.#ticketKey(this.session.id), version: this.#ticketVersion },
    ];
    const write = { type: 'write', expect, holds: [hold], changes } as const;
    return (await this.session.send(write, signal)).type === 'written';
  }

  #ticketKey(sessionId: string): string {
    return ticketKey(this.context, this.request, sessionId);
  }
}

/**
 * Takes the place of the host in a claim, so that the copies of a request recognize each other. A reader of the engine
 * sees the tag, but cannot make a request that has it.
 */
function requestTag({ secret, holder, ttlMs }: AcquireRequest): string {
  return `http-${hash(`${secret} ${ttlMs} ${holder}`).slice(0, 22)}`;
}
