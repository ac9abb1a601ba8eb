/**
 * The life cycle of a claim, from its first request to its grant or its end. A claim is for one lock, several locks, or
 * an election.
 *
 * One transaction puts a claim into the lines of all its locks, so it has the same create revision in each of
 * them. It waits only for older claims. So claims on several locks cannot deadlock with each other.
 */
import { type Bytes, equalBytes } from '../base/bytes.ts';
import type { Duration } from '../model/duration.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../model/errors.ts';
import type { GrantKind } from '../model/grant.ts';
import { leaseHex } from '../kv/model/lease.ts';
import type { OptionNames } from '../model/options.ts';
import { tokenAt } from '../model/token.ts';
import type {
  Header,
  KeyValue,
  LeaseId,
  Operation,
  Revision,
  TxnResult,
} from '../kv/model/transaction.ts';
import { claimKey } from '../engine/etcd/keys.ts';
import { type ClientContext, type SessionRetry, withWaitOptions } from './context.ts';
import {
  Interruption,
  TRY_TIMEOUT_MS,
  WAIT_OPTIONS,
  type WaitOptions,
} from './limits.ts';
import type { Grant, GrantInit } from './grant.ts';
import type { Attempt, ClaimName } from './session/attempt.ts';
import type { Holding } from './session/claim-monitor.ts';
import type { Session } from './session/session.ts';
import { candidateKey, readCandidate } from './recipes/line/candidate.ts';
import { type ClaimRecord, describeClaim, encodeClaim, toClaim } from '../engine/etcd/claim.ts';
import { readClaimsAhead } from './recipes/line/inspect.ts';
import {
  type ClaimPart,
  confirmHold,
  findPredecessor,
  isBlocked,
  joinEmptyLines,
  joinLines,
  type Line,
  type Place,
  waitForTurn,
} from './recipes/line/line.ts';
import { readOldest } from './recipes/line/read-oldest.ts';
import { logWait } from './recipes/line/wait-log.ts';
import { acquireWithin, enclosingGrants, type WithinOptions } from './recipes/line/within.ts';

export interface AcquireOptions extends WaitOptions, WithinOptions {
  /** The TTL of the session. Default: that of the client. */
  readonly ttl?: Duration | undefined;
  /**
   * Called when the wait begins, when the preceding claim changes, and when the place in the line is lost.
   */
  readonly onWait?: OnWait | undefined;
}

const ACQUIRE_OPTIONS: OptionNames<AcquireOptions> = {
  ...WAIT_OPTIONS,
  ttl: true,
  within: true,
  onWait: 'function',
};

/** `tryAcquire` fails with `unavailable` if the authority does not answer within 2 s. */
export type TryOptions = Omit<AcquireOptions, 'wait' | 'onWait'>;

export interface WaitReport {
  /** The holder. Its `heldSinceMs` is the time at which it acquired the lock. */
  readonly holder: ClaimRecord | undefined;
  /** The number of claims before this one, including the holder. */
  readonly ahead: number;
  /**
   * Set if the session was lost, and with it the place in the line. The call joins again with a new session.
   */
  readonly lost?: HoldfastError | undefined;
}

type OnWait = (report: WaitReport) => void;

/** Runs `work` with the limits of the caller. If it may not wait for other holders, a short time limit replaces `wait`. */
export function withAcquireLimits<T extends Grant | undefined>(
  context: ClientContext,
  options: AcquireOptions,
  mayWait: boolean,
  work: (interruption: Interruption) => Promise<T>,
): Promise<T> {
  if (!mayWait && options?.wait !== undefined) return Promise.reject(tryWithWaitError());
  const limits = mayWait ? options : { ...options, wait: TRY_TIMEOUT_MS };
  const acquire = (call: Interruption): Promise<T> => acquireWithin(options.within, call, work);
  return withWaitOptions(context, limits, acquire, ACQUIRE_OPTIONS);
}

function tryWithWaitError(): HoldfastError {
  const text = 'wait: this call never waits for the lock; use acquire({ wait }) to wait for a time';
  return invalidArgument(text);
}

/** Reports the loss of the session to `onWait`. */
export function sessionRetry(options: AcquireOptions): SessionRetry {
  const { ttl, onWait } = options;
  if (!onWait) return options;
  const report = async (lost: HoldfastError): Promise<void> =>
    onWait({ holder: undefined, ahead: 0, lost });
  // A listener that fails does not end the wait.
  return { ttl, onLost: (lost) => void report(lost).catch(() => {}) };
}

export interface ClaimTarget extends WithinOptions {
  readonly kind: GrantKind;
  readonly name: string;
  /** The lease of a second key that outlives the session, for a lock-delay. */
  readonly delayLease?: LeaseId | undefined;
  /** Only for elections: the value of the claim. */
  readonly proclamation?: Bytes | undefined;
}

/** A further key with the record of the claim. */
interface SecondKey {
  readonly key: Bytes;
  readonly lease: LeaseId;
}

export class LockClaim {
  readonly #target: ClaimTarget;
  readonly #session: Session;
  readonly #mayWait: boolean;
  readonly #attempt: Attempt;
  readonly #parts: readonly ClaimPart[];
  readonly #second: SecondKey | undefined;
  readonly #sinceMs: number;
  readonly #onWait: OnWait | undefined;
  #predecessor: KeyValue | undefined;
  readonly #name: ClaimName;
  /** If set, no later claim may reuse the name, and so the keys, of this claim. */
  #keepsName: boolean;
  #isEnding = false;
  /** The name was freed for reuse, so the keys of this claim may now belong to a newer claim. */
  #isNameFree = false;

  /** `lines`: at least one. `mayWait`: whether the claim waits if the lock is taken. */
  constructor(target: ClaimTarget, lines: readonly Line[], mayWait = true, onWait?: OnWait) {
    const { session } = lines[0]!;
    this.#target = target;
    this.#session = session;
    this.#sinceMs = session.authority.clock.wall();
    this.#mayWait = mayWait;
    this.#onWait = onWait;
    this.#attempt = session.beginAttempt(mayWait);
    // A claim with several keys never shares its name, because a late request may recreate some of those keys.
    this.#keepsName = lines.length > 1 || target.delayLease !== undefined || this.#isCandidate;
    this.#name = this.#attempt.takeName(!this.#keepsName);
    this.#parts = lines.map((line) => ({ line, key: claimKey(line.keyPrefix, this.#name.text) }));
    this.#second = this.#secondKey(target, lines[0]!);
  }

  /** Returns `undefined` if the lock is taken and the claim may not wait. */
  async take(call: Interruption | undefined): Promise<GrantInit | undefined> {
    const session = this.#session;
    try {
      // A claim that may not wait leaves nothing in the line, so it bypasses the join limit.
      const join = (isProbablyEmpty = false) => this.#join(call, isProbablyEmpty);
      let place = await (this.#mayWait ? this.#parts[0]!.line.joinLimit.join(join, call) : join());
      if (!place) {
        this.#attempt.free();
        this.#freeName(this.#name.freeSince);
        return undefined;
      }
      if (this.#attempt.timesSent > 1) place = await this.#refuseCopies(place, call);
      if (!place.isFirst && !this.#mayWait && (await isBlocked(this.#parts, place, call))) {
        const ending = this.#end();
        await (call ? call.race(ending) : ending);
        return undefined;
      }
      const header = place.isFirst ? place.header : await this.#wait(place, call);
      call?.throwIfInterrupted();
      session.ensureAlive(header);
      return this.#grant(place, header);
    } catch (error) {
      if (wasNeverMade(this.#attempt, error, call)) {
        this.#attempt.discard(error);
        throw error;
      }
      const reason = await this.#giveUp(error, call ?? new Interruption());
      if (!this.#mayWait && HoldfastError.is(reason, 'not-acquired')) return undefined;
      throw reason;
    }
  }

  #join(
    interruption: Interruption | undefined,
    isProbablyEmpty: boolean,
  ): Promise<Place | undefined> {
    // Another claim with the same attempt key may have ended while this one waited for its turn.
    if (this.#attempt.mayBeClosed) this.#attempt.restart();
    return (isProbablyEmpty ? joinEmptyLines : joinLines)(this.#session, {
      attempt: this.#attempt,
      parts: this.#parts,
      freeSince: this.#name.freeSince,
      holdWrites: this.#writes(this.#sinceMs),
      waitWrites: () => this.#writes(),
      mayWait: this.#mayWait,
      interruption,
    });
  }

  /**
   * Closes the attempt. Otherwise a late copy could recreate the key after an operator has deleted it, and the holder
   * would mistake the new key for its claim. That may have happened already, so the claim is confirmed like one that
   * has waited.
   */
  async #refuseCopies(place: Place, call: Interruption | undefined): Promise<Place> {
    const closing = this.#attempt.end([]);
    await (call ? call.race(closing) : closing);
    return place.isFirst ? { ...place, isFirst: false, newest: this.#parts.map(() => []) } : place;
  }

  #grant({ createRevision, isFirst }: Place, header: Header): GrantInit {
    const parts = this.#parts;
    return {
      kind: this.#target.kind,
      name: this.#target.name,
      lockPrefixes: parts.map(({ line }) => line.lockPrefix),
      session: this.#session,
      token: tokenAt(header, createRevision),
      key: parts[0]!.key,
      otherKeys: parts.length > 1 ? parts.slice(1).map(({ key }) => key) : undefined,
      createRevision,
      // After a wait, `confirmHold` has written the key a second time.
      version: isFirst ? 1 : 2,
      deleteClaim: () => this.#end(),
      reserveKey: () => this.#keepName(),
      closeAttempt: parts.length > 1 || this.#second ? undefined : () => this.#attempt.end([]),
    };
  }

  async #wait(place: Place, call: Interruption | undefined): Promise<Header> {
    const session = this.#session;
    const { name } = this.#target;
    const interruption = untilSessionLost(session, call);
    const stopLog = logWait(session, {
      name,
      predecessor: () => this.#predecessor && this.#describe(this.#predecessor),
      isStandby: this.#isCandidate,
    });
    const stopWatching = this.#failWhenBroken(place.createRevision, interruption);
    const { createRevision, header, newest } = place;
    let hasWaited = false;
    try {
      for (const [i, { line }] of this.#parts.entries()) {
        const onChange = (predecessor: KeyValue): void => {
          this.#predecessor = predecessor;
          void this.#report(line, createRevision).catch(() => {});
        };
        // After a wait, the earlier claims on the other locks may be gone.
        const read = hasWaited ? undefined : { header, kvs: newest[i]! };
        const first = await findPredecessor(line, createRevision, read, interruption);
        // The older keys below this name belong to locks with longer names.
        if (!first) continue;
        const [held] = this.#parts.flatMap((part) =>
          enclosingGrants(this.#target.within, part.line),
        );
        if (held) throw selfDeadlockError(this.#target, held.token);
        interruption.startWaiting(session);
        await waitForTurn(line, createRevision, first, { interruption, onChange });
        hasWaited = true;
      }
      // After a wait, a lock records in its claim when the hold began. A candidate does not.
      const hold = this.#isCandidate ? [] : this.#writes(session.authority.clock.wall());
      return await confirmHold(session, this.#parts, createRevision, hold, interruption);
    } finally {
      stopLog();
      stopWatching();
      interruption.dispose();
    }
  }

  /**
   * A claim on several locks holds the free ones while it waits for the others. So an operator may release one
   * of them by force, which ends the wait.
   */
  #failWhenBroken(createRevision: Revision, interruption: Interruption): () => void {
    const parts = this.#parts;
    if (parts.length === 1) return () => {};
    const session = this.#session;
    const lose: Holding['lose'] = (reason, message) => {
      // The interruption already listens for the loss of the session.
      if (reason !== 'broken') return;
      const text = `"${this.#target.name}": ${message}`;
      interruption.interrupt(new HoldfastError('grant-lost', text, { reason }));
    };
    const holdings = parts.map(({ key }): Holding => ({ key, createRevision, lose }));
    for (const holding of holdings) session.addHolding(holding);
    return () => {
      for (const holding of holdings) session.removeHolding(holding);
    };
  }

  async #report(line: Line, createRevision: Revision): Promise<void> {
    if (!this.#onWait) return;
    const report = await readClaimsAhead(line, createRevision);
    await this.#onWait(report);
  }

  get #isCandidate(): boolean {
    return this.#target.proclamation !== undefined;
  }

  #describe(claim: KeyValue): ClaimRecord | Promise<ClaimRecord> {
    if (!this.#isCandidate) return toClaim(claim);
    const { authority } = this.#session;
    const found = readCandidate(authority, this.#target.name, claim);
    return found.then(({ record }) => (record ? toClaim(record) : {}));
  }

  #secondKey({ name, delayLease }: ClaimTarget, { prefix }: Line): SecondKey | undefined {
    const { id, authority } = this.#session;
    if (delayLease !== undefined) {
      const last = `${leaseHex(delayLease)}~${this.#name.text}`;
      return { key: claimKey(prefix, last), lease: delayLease };
    }
    if (!this.#isCandidate) return undefined;
    return { key: candidateKey(authority, name, this.#parts[0]!.key), lease: id };
  }

  #writes(heldSinceMs?: number): Operation[] {
    const { identity, era, tokenOffset, id: lease } = this.#session;
    const { delayLease, proclamation } = this.#target;
    const delayed = delayLease !== undefined;
    const record = encodeClaim(identity, {
      sinceMs: this.#sinceMs,
      era,
      tokenOffset,
      heldSinceMs,
      delayed,
    });
    const value = proclamation ?? record;
    const writes = this.#parts.map(({ key }): Operation => ({ type: 'put', key, value, lease }));
    if (this.#second) writes.push({ type: 'put', ...this.#second, value: record });
    return writes;
  }

  /** Deletes the claim and closes the attempt, even if the first request has not arrived yet. */
  #end(): Promise<TxnResult> {
    if (this.#isNameFree) return this.#attempt.end([]);
    // After a second deletion the name cannot be reused: one deletion may still arrive after the other was answered.
    this.#keepsName ||= this.#isEnding;
    this.#isEnding = true;
    const deletes = this.#parts.map(({ key }): Operation => ({ type: 'delete', key }));
    if (this.#second) deletes.push({ type: 'delete', key: this.#second.key });
    return this.#attempt.end(deletes, (revision) => this.#freeName(revision));
  }

  #freeName(freeSince: Revision): void {
    if (this.#keepsName) return;
    this.#isNameFree = true;
    this.#attempt.freeName({ text: this.#name.text, freeSince });
  }

  #keepName(): boolean {
    this.#keepsName = true;
    return !this.#isNameFree;
  }

  /** Closes the attempt on the authority. Returns the error for the caller. */
  async #giveUp(error: unknown, call: Interruption): Promise<unknown> {
    const { authority } = this.#session;
    const { name } = this.#target;
    if (!this.#session.alive) return this.#lossError(error, call);
    const isUnsent = !this.#attempt.isBegun && this.#attempt.timesSent === 0;
    const ending = isUnsent ? undefined : this.#end();
    // Closes the attempt only so that its key can be reused. The caller need not wait for that.
    if (isUnsent && this.#attempt.isOpen) this.#attempt.end([]).catch(() => {});
    const reading = call.timedOut ? this.#readFirstClaim() : undefined;
    const ended =
      !ending || (await call.waitForConfirmation(authority.clock, ending).catch(() => undefined));
    if (!ended) {
      if (!call.interrupted && !this.#session.alive) return this.#lossError(error, call);
      const known = this.#isCandidate ? undefined : this.#predecessor;
      const claim = known && toClaim(known);
      // The predecessor may be another waiter.
      return unconfirmedEndError(
        error,
        call,
        name,
        claim?.heldSinceMs === undefined ? undefined : claim,
      );
    }
    if (!reading) return error;
    const first = await call.waitForConfirmation(authority.clock, reading);
    // Without a holder, the time was spent on a slow authority.
    if (!first && !call.timedOutWaiting) return withOutcome(error, 'rejected');
    const found = first && this.#describe(first);
    if (!(found instanceof Promise)) return notAcquiredError(name, found);
    const holder = await call.waitForConfirmation(authority.clock, found).catch(() => undefined);
    return notAcquiredError(name, holder);
  }

  /** The error if the session was lost before the claim was deleted. */
  #lossError(error: unknown, call: Interruption): unknown {
    // When the session ends, a request may fail with another error first. The caller must still learn of the loss.
    const isLoss = call.interrupted || HoldfastError.is(error, 'session-lost');
    const lost = isLoss ? error : withOutcome(lossOf(this.#session), 'unknown');
    return sessionLossError(this.#attempt, lost);
  }

  /** Reads the first claim that blocks this one. Returns `undefined` if there is none or the read fails. */
  async #readFirstClaim(): Promise<KeyValue | undefined> {
    const { authority } = this.#session;
    const reads = this.#parts.map(async ({ line, key }) => {
      const { kvs } = await readOldest(authority, line.prefix);
      // The keys of this claim may not be deleted yet.
      const own = kvs.find((kv) => equalBytes(kv.key, key));
      return kvs.find((kv) => kv.createRevision !== own?.createRevision && line.blocks(kv));
    });
    const found = await Promise.all(reads).catch(() => []);
    return found.find((claim) => claim !== undefined);
  }
}

/** Interrupts a wait when the session is lost or the call is interrupted. */
export function untilSessionLost(session: Session, call: Interruption | undefined): Interruption {
  return new Interruption(call).interruptOn((fail) => session.onLoss(fail));
}

/** Whether the first request was rejected and has no other copy in flight, so that no claim exists. */
function wasNeverMade(attempt: Attempt, error: unknown, call: Interruption | undefined): boolean {
  return (
    !attempt.isBegun &&
    !call?.interrupted &&
    HoldfastError.is(error) &&
    error.outcome === 'rejected'
  );
}

function lossOf(session: Session): unknown {
  try {
    return session.ensureAlive();
  } catch (error) {
    return error;
  }
}

/** The error of a call whose session was lost. Its claim may exist until the lease expires. */
function sessionLossError(attempt: Attempt, error: unknown): unknown {
  const isUnsent = !attempt.isBegun && HoldfastError.is(error, 'session-lost');
  return isUnsent ? error : withOutcome(error, 'unknown');
}

/** The error of a call that ended without a confirmation of the authority that its claim is deleted. */
export function unconfirmedEndError(
  error: unknown,
  call: Interruption,
  name: string,
  holder?: ClaimRecord,
): unknown {
  call.hasUnknownWrite = true;
  return withOutcome(call.timedOutWaiting ? notAcquiredError(name, holder) : error, 'unknown');
}

/** The error if the lock was not free in time, although the authority was reachable. */
export function notAcquiredError(name: string, holder: ClaimRecord | undefined): HoldfastError {
  const sinceMs = holder?.heldSinceMs ?? holder?.sinceMs;
  const by = holder ? `; held by ${describeClaim(holder)}` : '';
  return new HoldfastError('not-acquired', `"${name}" was not free in time${by}`, {
    holder: holder?.holder,
    sinceMs,
  });
}

export function selfDeadlockError({ kind, name }: ClaimTarget, token: number): HoldfastError {
  const passOn = kind === 'lock' ? ', or pass its grant on' : '';
  return new HoldfastError(
    'deadlock',
    `"${name}" would wait for itself: an enclosing grant holds it with token ${token}. Release it first${passOn}`,
    { cycle: [name] },
  );
}
