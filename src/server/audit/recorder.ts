/**
 * Records the acts of the services in the audit log. It adds the caller's identity, and it
 * throttles entries that unprivileged clients can cause in any number. Without a log it only runs
 * the work.
 */
import type { Clock } from '../../base/clock.ts';
import { type AuditActor, short, UNKNOWN_ACTOR } from '../../model/audit/entry.ts';
import { HoldfastError } from '../../model/errors.ts';
import { networkOf } from '../../wire/net/limits/network.ts';
import type { Authorizer } from '../access/authorizer.ts';
import type { Call } from '../call.ts';
import type { Act } from './audited-methods.ts';
import type { AuditActInit, AuditLog, EndAct } from './log.ts';
import { AuditThrottle } from './throttle.ts';
import { type MakeTxnAddition, NO_ADDITION } from './txn-addition.ts';

export interface AuditRecorderOptions {
  /** Undefined: nothing is recorded. */
  readonly log: AuditLog | undefined;
  readonly authorizer: Authorizer;
  readonly clock: Clock;
}

export class AuditRecorder {
  readonly log: AuditLog | undefined;
  readonly #authorizer: Authorizer;
  readonly #clock: Clock;
  readonly #refusals: AuditThrottle;
  /** One throttle per user, so that neither refusals nor one user's releases can hide the releases of another user. */
  readonly #releases = new Map<string, AuditThrottle>();
  #cancelWake = (): void => {};
  #closed = false;

  constructor({ log, authorizer, clock }: AuditRecorderOptions) {
    this.log = log;
    this.#authorizer = authorizer;
    this.#clock = clock;
    this.#refusals = new AuditThrottle(clock.now());
  }

  /** For an act that is one transaction; see `AuditLog.inSameTransaction`. */
  inSameTransaction<T>(
    call: Call,
    { act, subject }: Pick<Act, 'act' | 'subject'>,
    work: (makeAddition: MakeTxnAddition) => Promise<T>,
  ): Promise<T> {
    if (!this.log) return work(NO_ADDITION);
    return this.log.inSameTransaction({ ...this.actor(call), act, subject }, work);
  }

  /** For an act that is not a transaction; see `AuditLog.begin`. */
  async begin(call: Call, { act, subject, remedy }: Act): Promise<EndAct> {
    return this.log!.begin({ ...this.actor(call), act, subject }, remedy);
  }

  /** Records a call that failed for lack of permission; ignores other failures. */
  refused(call: Call, { act, subject }: Pick<Act, 'act' | 'subject'>, error: unknown): void {
    const anonymous = !this.#authorizer.isAccessControlOff && call.identity.user === undefined;
    if (!anonymous && !HoldfastError.is(error, 'permission-denied')) return;
    const { message: reason } = HoldfastError.from(error);
    this.#throttled(this.#refusals, act, {
      ...{ ...this.actor(call), act, subject: short(subject, REFUSED_SUBJECT_LENGTH) },
      outcome: 'refused',
      reason,
    });
  }

  /**
   * Records a failed login. `user` is undefined if no such user exists: the name that was typed is
   * not logged, because people type passwords into the name field.
   */
  loginRefused(call: Pick<Call, 'address'>, user: string | undefined, reason: string): void {
    const subject = user ?? 'no such user';
    const { address } = call;
    const init = {
      ...UNKNOWN_ACTOR,
      address,
      act: 'login',
      subject,
      outcome: 'refused',
      reason,
    } as const;
    this.#throttled(this.#refusals, `login ${subject}`, init);
  }

  /** Records that a client took a lock from another one. */
  released(call: Call, { act, subject = '', reason = '' }: AuditActInit): void {
    const shown = { subject: short(subject), reason: short(reason) };
    const actor = this.actor(call);
    const throttle =
      this.#releases.get(actor.user) ?? new AuditThrottle(this.#clock.now(), actor.user);
    this.#releases.set(actor.user, throttle);
    this.#throttled(throttle, `${act} ${shown.subject}`, { ...actor, act, ...shown });
  }

  /** Writes the throttled counts. */
  async close(): Promise<void> {
    this.#closed = true;
    this.#cancelWake();
    for (const rest of this.#throttles().flatMap((each) => each.rest())) await this.log?.note(rest);
  }

  actor({ identity, address, certificate = '' }: Call): AuditActor {
    const tenant = this.#authorizer.tenantOf(identity) ?? '';
    return { user: identity.user ?? '', tenant, certificate, address };
  }

  #throttles(): AuditThrottle[] {
    return [this.#refusals, ...this.#releases.values()];
  }

  #throttled(throttle: AuditThrottle, kind: string, init: AuditActInit): void {
    if (!this.log) return;
    const key = `${init.user ?? ''} ${networkOf(init.address ?? '')} ${kind}`;
    this.#write(throttle.add(key, init, this.#clock.now()));
  }

  #write(due: readonly AuditActInit[]): void {
    for (const init of due) void this.log?.note(init);
    this.#cancelWake();
    const wakes = this.#throttles()
      .map(({ wakeMs }) => wakeMs)
      .filter((wake) => wake !== undefined);
    if (this.#closed || wakes.length === 0) return;
    this.#cancelWake = this.#clock.wakeAt(Math.min(...wakes), () => {
      const now = this.#clock.now();
      this.#write(this.#throttles().flatMap((throttle) => throttle.due(now)));
    });
  }
}

const REFUSED_SUBJECT_LENGTH = 100;
