/**
 * A semaphore with a fixed number of permits. Each permit has a slot, and the tokens of each slot rise.
 *
 * A call that finds no free permit waits in a line like that of a lock. Only the first one watches the
 * permits, so a released permit wakes one waiter.
 */

import { type Bytes, concatBytes, text, toHex, utf8 } from '../../base/bytes.ts';
import type { Random } from '../../base/random.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import type { GrantRecord } from '../../model/grant.ts';
import { prefixRange } from '../../kv/model/range.ts';
import { tokenAt } from '../../model/token.ts';
import type { Compare, KeyValue, RangeResult, TxnResult } from '../../kv/model/transaction.ts';
import { parseRecord } from './authority/authority.ts';
import { checkName, sharedLockPrefix } from '../../engine/etcd/keys.ts';
import { type ClientContext, withSession } from '../context.ts';
import { follow } from '../follow.ts';
import type { Interruption } from '../limits.ts';
import { Grant, type GrantInit } from '../grant.ts';
import type { RecipeEvent } from '../instrumentation.ts';
import { type ClaimRecord, toClaim } from '../../engine/etcd/claim.ts';
import { emptyLine, hasCreateRevision, type Line, lineOf } from './line/line.ts';
import {
  type AcquireOptions,
  LockClaim,
  notAcquiredError,
  selfDeadlockError,
  sessionRetry,
  unconfirmedEndError,
  untilSessionLost,
  type WaitReport,
  withAcquireLimits,
} from '../acquire.ts';
import { Lockable, type TtlOptions } from './lockable.ts';
import { readOldest } from './line/read-oldest.ts';
import { logWait } from './line/wait-log.ts';
import { enclosingGrants, type WithinOptions } from './line/within.ts';
import { applyOnceOnSession } from '../session/apply.ts';
import type { Session } from '../session/session.ts';

export class Permit extends Grant {
  /** The number of the permit, from 0. Tokens are compared only within one slot. */
  readonly slot: number;

  /** @internal */
  constructor(init: GrantInit, slot: number) {
    super(init);
    this.slot = slot;
  }

  override toJSON(): GrantRecord {
    return { ...super.toJSON(), slot: this.slot };
  }
}

/** The state of one call on one session. */
interface Call extends WithinOptions {
  readonly session: Session;
  readonly permits: Bytes;
  readonly line: Line;
  readonly interruption: Interruption;
  readonly onWait: AcquireOptions['onWait'];
}

type Permits = Pick<RangeResult, 'kvs'>;

interface HeldPermits {
  readonly oldest: ClaimRecord | undefined;
  readonly count: number;
}

export class Semaphore extends Lockable<Permit> {
  readonly name: string;
  /** All clients must use the same number of permits. Another number is refused while a permit is held. */
  readonly permits: number;
  readonly #context: ClientContext;

  /** @internal */
  constructor(name: string, permits: number, context: ClientContext, options: TtlOptions) {
    super(context, options);
    this.name = checkName(name, context.authority.namespace);
    if (!Number.isSafeInteger(permits) || permits < 1) {
      throw invalidArgument('permits: expected a whole number from 1 on');
    }
    this.permits = permits;
    this.#context = context;
  }

  /** @internal */
  protected take(options: AcquireOptions, mayWait: boolean): Promise<Permit | undefined> {
    const wait = async (call: Call): Promise<Permit> =>
      (await this.#takeFreeInTurn(call)) ?? (await this.#waitInLine(call));
    if (mayWait) return this.#call(options, true, wait);
    return this.#call(options, false, (call) => this.#takeFree(call)).catch((error) => {
      if (HoldfastError.is(error, 'not-acquired') && error.outcome === 'rejected') return undefined;
      throw error;
    });
  }

  /** @internal */
  protected get event(): RecipeEvent {
    return { recipe: 'semaphore', name: this.name };
  }

  #call<T extends Permit | undefined>(
    options: AcquireOptions,
    mayWait: boolean,
    work: (call: Call) => Promise<T>,
  ): Promise<T> {
    const context = this.#context;
    const { namespace } = context.authority;
    const permits = sharedLockPrefix(namespace, this.name, 'semaphore', 'permit/');
    const lockPrefix = sharedLockPrefix(namespace, this.name, 'semaphore');
    const prefix = sharedLockPrefix(namespace, this.name, 'semaphore', 'line/');
    return withAcquireLimits(context, options, mayWait, (interruption) =>
      withSession(context, sessionRetry(options), interruption, (session) =>
        work({
          session,
          permits,
          interruption,
          onWait: options.onWait,
          within: options.within,
          line: lineOf(session, prefix, { lockPrefix }),
        }),
      ).catch(async (error) => {
        throw interruption.timedOut ? await this.#timedOut(permits, interruption, error) : error;
      }),
    );
  }

  /** Returns the error after a timeout. It names a holder if the authority still answers. */
  async #timedOut(permits: Bytes, interruption: Interruption, error: unknown): Promise<unknown> {
    const { clock } = this.#context.authority;
    const held = await interruption
      .waitForConfirmation(clock, this.#readHeld(permits))
      .catch(() => undefined);
    if (!held) return unconfirmedEndError(error, interruption, this.name);
    // With a free permit, the time was spent on a slow authority.
    const isTaken = held.count >= this.permits || interruption.timedOutWaiting;
    const reason = isTaken ? notAcquiredError(this.name, held.oldest) : error;
    return withOutcome(reason, interruption.hasUnknownWrite ? 'unknown' : 'rejected');
  }

  /** Reads the holder of the oldest permit, and the number of permits that are held. */
  async #readHeld(permits: Bytes): Promise<HeldPermits> {
    const { kvs, count } = await readOldest(this.#context.authority, permits);
    const claim = kvs[0] && toClaim(kvs[0]);
    return { oldest: claim && { ...claim, heldSinceMs: claim.sinceMs }, count };
  }

  #takeFree(call: Call): Promise<Permit | undefined> {
    return this.#take(call, emptyLine(call.line.prefix), call.interruption);
  }

  /**
   * Applies the join limit, because each call reads all permits, and reads them again after losing a race for a slot.
   */
  #takeFreeInTurn(call: Call): Promise<Permit | undefined> {
    return call.line.joinLimit.run(() => this.#takeFree(call), call.interruption);
  }

  async #waitInLine(call: Call): Promise<Permit> {
    const { session, line, interruption } = call;
    // A call may wait for a permit while it holds others, but not while it holds all.
    const held = enclosingGrants(call.within, line);
    const about = { kind: 'semaphore', name: this.name } as const;
    if (held.length >= this.permits) throw selfDeadlockError(about, held[0]!.token);
    const onWait = ({ ahead }: WaitReport): void => this.#reportWait(call, ahead);
    const init = await new LockClaim(about, [line], true, call.onWait && onWait).take(interruption);
    // A claim that may wait ends in a grant or an error.
    const first = new Grant(init!);
    const waiting = untilSessionLost(session, interruption);
    first.onEnd(() => {
      // After the loss of the session, the call joins the line again.
      if (first.lossReason === 'broken') waiting.interrupt(lostPlaceError(this.name));
    });
    waiting.startWaiting(session);
    try {
      const permit = await this.#takeAsFirst(call, first, waiting);
      void first.release().catch(() => {});
      return permit;
    } catch (error) {
      throw await this.#giveUp(call, first, error);
    } finally {
      waiting.dispose();
    }
  }

  /** Releases a place in the line, or a permit, after an error. Returns the error for the caller. */
  async #giveUp({ session, interruption }: Call, grant: Grant, error: unknown): Promise<unknown> {
    // If the session is lost, the claim remains until the lease expires.
    const leaving = grant.release().then(() => session.alive);
    const { clock } = session.authority;
    if (await interruption.waitForConfirmation(clock, leaving).catch(() => false)) return error;
    return unconfirmedEndError(error, interruption, this.name);
  }

  async #takeAsFirst(call: Call, first: Grant, waiting: Interruption): Promise<Permit> {
    const controller = new AbortController();
    const { session, permits } = call;
    const changes = follow(session.authority, prefixRange(permits), controller.signal);
    const predecessor = async (): Promise<ClaimRecord | undefined> =>
      (await this.#readHeld(permits)).oldest;
    const stopLog = logWait(session, { name: this.name, predecessor });
    try {
      for (let isNew = true; ; isNew = false) {
        session.ensureAlive();
        first.ensureHeld();
        const permit = await this.#take(call, first.ownership(), waiting);
        if (permit) return permit;
        if (isNew) this.#reportWait(call);
        session.ensureAlive();
        first.ensureHeld();
        const change = await waiting.race(changes.next());
        if (change.done) throw new HoldfastError('closed', 'the watch ended');
      }
    } finally {
      stopLog();
      controller.abort();
      void changes.return().catch(() => {});
    }
  }

  /** `waiters`: the number of calls ahead of this one in the line. */
  #reportWait({ session, permits, onWait }: Call, waiters = 0): void {
    session
      .call(() => this.#readHeld(permits))
      .then(({ oldest, count }) => onWait?.({ holder: oldest, ahead: waiters + count }))
      .catch(() => {});
  }

  /** Takes a free slot if the comparison `allowed` is true. */
  async #take(
    call: Call,
    allowed: Compare,
    interruption: Interruption,
  ): Promise<Permit | undefined> {
    const { session, permits } = call;
    const { engine, clock, random } = session.authority;
    const readPermits = (): Promise<Permits> =>
      session.call(() => engine.range(prefixRange(permits)), interruption);
    for (;;) {
      const { kvs } = await readPermits();
      this.#checkLimit(kvs);
      const slot = this.#freeSlot(permits, kvs, random);
      if (slot === undefined) return undefined;
      const key = concatBytes(permits, utf8(String(slot)));
      // A unique value, so that `undo` deletes only the permit of this request.
      const nonce = toHex(random.bytes(8));
      const record = {
        ...session.identity,
        since: clock.wall(),
        era: session.era,
        tokenOffset: session.tokenOffset,
        permits: this.permits,
        mark: nonce,
      };
      const value = utf8(JSON.stringify(record));
      const result = await applyOnceOnSession(
        session,
        {
          compare: [allowed, { key, target: 'create', result: '=', value: 0 }],
          success: [
            { type: 'put', key, value, lease: session.id },
            { type: 'range', ...prefixRange(permits) },
          ],
          failure: [{ type: 'txn', compare: [allowed] }],
          undo: [
            {
              type: 'txn',
              compare: [{ key, target: 'value', result: '=', value }],
              success: [{ type: 'delete', key }],
            },
          ],
        },
        interruption,
      );
      if (result.applied) {
        session.ensureAlive(result.header);
        const permit = this.#permit(call, key, slot, result.revision);
        const [, present] = result.results ?? [];
        // If the first answer was lost, so was the result of its read.
        await this.#checkOthers(call, permit, present?.type === 'range' ? present : readPermits());
        return permit;
      }
      const [check] = result.results;
      if (check?.type === 'txn' && !check.succeeded) return undefined;
    }
  }

  #permit({ session, line }: Call, key: Bytes, slot: number, createRevision: number): Permit {
    const { engine } = session.authority;
    const compare = [hasCreateRevision(key, createRevision)];
    const end = (): Promise<TxnResult> =>
      engine.txn({ compare, success: [{ type: 'delete', key }] });
    const token = tokenAt(session, createRevision);
    return new Permit(
      {
        kind: 'semaphore',
        name: this.name,
        lockPrefixes: [line.lockPrefix],
        session,
        token,
        key,
        createRevision,
        deleteClaim: () => session.sendCleanup(end),
        closeAttempt: () => Promise.resolve(),
      },
      slot,
    );
  }

  /** Chooses at random, because concurrent calls would all try to take the first free slot. */
  #freeSlot(permits: Bytes, kvs: readonly KeyValue[], random: Random): number | undefined {
    const taken = kvs
      .map((kv) => Number(text(kv.key.subarray(permits.length))))
      .filter((slot) => slot < this.permits)
      .sort((a, b) => a - b);
    if (taken.length >= this.permits) return undefined;
    // Picks an index among the free slots, then converts it to a slot number by skipping the taken slots.
    let slot = random.integer(0, this.permits - taken.length);
    for (const other of taken) if (other <= slot) slot++;
    return slot;
  }

  /** A client with another number of permits may have taken one between the first read and the write. */
  async #checkOthers(
    call: Call,
    permit: Permit,
    present: Permits | Promise<Permits>,
  ): Promise<void> {
    try {
      this.#checkLimit((await present).kvs);
    } catch (error) {
      throw await this.#giveUp(call, permit, error);
    }
  }

  #checkLimit(kvs: readonly KeyValue[]): void {
    for (const kv of kvs) {
      const limit = parseRecord(kv.value)?.permits;
      if (typeof limit !== 'number' || limit === this.permits) continue;
      throw invalidArgument(
        `"${this.name}" is used with ${limit} permits elsewhere, here with ${this.permits}`,
      );
    }
  }
}

function lostPlaceError(name: string): HoldfastError {
  const text = `"${name}": the place in the line was removed while the call waited`;
  return new HoldfastError('grant-lost', text, { reason: 'broken' });
}
