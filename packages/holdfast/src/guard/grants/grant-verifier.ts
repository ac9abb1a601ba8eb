/**
 * Verifies that a grant is for the right lock, is still held, and has a valid certificate if it
 * needs one. A guard does this before it checks the token. This file also reports the guard's
 * decisions to hooks and traces.
 */
import type { Clock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import type { Span } from '../../base/tracer.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { NAME_LENGTH_MAX } from '../../model/names.ts';
import { type Mark, rejectionBy } from '../marks/mark.ts';
import { parseCertified } from './certified-grant.ts';
import type { DeclaredLock } from './declared-lock.ts';
import {
  checkPlaceholders,
  type GuardOptions,
  hasLockForEach,
  lockOf,
  matchesLock,
  type RejectEvent,
  type WitnessOption,
} from './guard-options.ts';
import { type ParsedGrant, type PresentedGrant, parsePresented } from './presented-grant.ts';
import { type LockGrant, rejectGrant, type VerifiedGrant } from './verified-grant.ts';

const HOLDER_LENGTH_MAX = 200;
/** The prefix for marks that don't belong to a resource. Lock names can't start with it. */
const RESERVED = '.holdfast/';

/** `verify` options for a guard that keeps one mark per resource. */
export interface ResourceMarkOptions {
  /** The grant must belong to the lock that protects this resource. */
  readonly resource: string;
  /**
   * The lock that the guard has stored for the resource. Defaults to the lock in the guard's
   * options.
   */
  readonly storedLock?: string | undefined;
}

/**
 * `verify` options for a guard that keeps one mark per lock. The guard's `lock` and `kind` options
 * also apply.
 */
export interface LockMarkOptions {
  /** The grant must include this lock. */
  readonly lock?: string | undefined;
  /**
   * Rejects a grant from another process with `invalid-argument`, unless `lock` or the guard's
   * options name one specific lock. Guards set this when they can't see what the callback changes,
   * because the sender could otherwise present a grant for any lock.
   */
  readonly mustKnowLock?: boolean;
  /**
   * Selects the lock-wide marks, which fence all of a lock's resources at once. These are the marks
   * that `VerifiedGrant.lockMark` refers to.
   */
  readonly coversAllResources?: boolean;
}

export type VerifyOptions = ResourceMarkOptions | LockMarkOptions;

/** A grant has at least one lock, so the list is never empty. */
export type VerifiedGrants = readonly [LockGrant, ...LockGrant[]];

/** The lock that a presented grant must be for. */
interface Expectation {
  /** The resource to name when reporting a rejection. Defaults to the grant's lock. */
  readonly resource?: string;
  readonly lock: string | undefined;
  readonly pattern?: string | undefined;
  /**
   * Accept only grants that this process holds, because the guard doesn't know which lock the
   * callback needs.
   */
  readonly mustBeLive?: boolean;
}

export class GrantVerifier {
  readonly clock: Clock;
  readonly #guard: string;
  readonly #options: GuardOptions & WitnessOption;
  /**
   * The open spans, if there's a tracer. They're keyed by the grant's `onReject`, because every
   * copy of a grant shares that function.
   */
  readonly #spans: WeakMap<object, Span> | undefined;

  /** `guard` is the kind of guard, such as `file`. */
  constructor(guard: string, options: GuardOptions & WitnessOption) {
    checkPlaceholders(options);
    this.#guard = guard;
    this.#options = options;
    this.clock = options.clock ?? systemClock;
    if (options.tracer) this.#spans = new WeakMap();
  }

  /**
   * Verifies a grant, and returns one result for each mark that the guard must check. That's the
   * mark for `resource` if you pass one, and otherwise the mark for each of the grant's locks.
   *
   * Can throw `invalid-token`, `wrong-lock`, `invalid-proof`, `invalid-argument`, or `lock-lost`.
   */
  verify(presented: PresentedGrant, options: VerifyOptions = {}): Promise<VerifiedGrants> {
    // Test for the key, so that an accidentally undefined `resource` is rejected instead of
    // selecting the per-lock marks.
    return 'resource' in options
      ? this.#verifyForResource(presented, options)
      : this.#verifyForLocks(presented, options);
  }

  async #verifyForResource(
    presented: PresentedGrant,
    { resource, storedLock }: ResourceMarkOptions,
  ): Promise<VerifiedGrants> {
    this.reporting(resource, () => checkResource(resource));
    const declared = lockOf(this.#options, resource);
    const lock = storedLock ?? declared.lock;
    const isStored = storedLock !== undefined;
    const { slot, grant } = await this.#check(presented, { resource, lock });
    const verified = this.#observed({
      ...grant,
      lockName: lock,
      resource: markName(resource, 'lock', slot),
      lock: `${declared.kind} ${lock}`,
      permitOf: isStored || slot === undefined ? undefined : resource,
      lockMark: isStored ? undefined : lockMarkName(lock, declared.kind, slot),
    });
    return [verified];
  }

  async #verifyForLocks(
    presented: PresentedGrant,
    { lock, mustKnowLock = false, coversAllResources }: LockMarkOptions,
  ): Promise<VerifiedGrants> {
    const { locks, kind, slot, grant } = await this.#check(presented, {
      lock,
      pattern: this.#options.lock ?? (coversAllResources ? '{name}' : undefined),
      mustBeLive: mustKnowLock && lock === undefined && hasLockForEach(this.#options),
    });
    const nameMark = coversAllResources ? lockMarkName : markName;
    // Sort the marks so that two transactions can't deadlock on them.
    const verified: readonly LockGrant[] = [...new Set(locks)].sort().map((lockName) => {
      checkLength(lockName);
      return this.#observed({ ...grant, lockName, resource: nameMark(lockName, kind, slot) });
    });
    return verified as VerifiedGrants;
  }

  reportAccepted(grant: VerifiedGrant): void {
    const span = this.#takeSpan(grant);
    span?.set({ 'holdfast.result': 'accepted' });
    span?.end();
    const { resource, token, holder } = grant;
    callHook(this.#options.onAccept, { guard: this.#guard, resource, token, holder });
  }

  /** Reports that a transaction lock was accepted. Transaction locks don't have a token. */
  reportHeld(resource: string): void {
    callHook(this.#options.onAccept, {
      guard: this.#guard,
      resource,
      token: undefined,
      holder: undefined,
    });
  }

  /**
   * Reports that the grant failed the token check. Returns a `stale-token` or `token-too-old` error
   * for the caller to throw.
   */
  reportRejected(grant: VerifiedGrant, mark: Mark): HoldfastError {
    const error = rejectionBy(mark, grant);
    this.#report(grant, error, this.#takeSpan(grant));
    return error;
  }

  /** Reports a rejection that doesn't have a verified grant, and returns its error. */
  reportError(
    rejected: Pick<RejectEvent, 'resource' | 'token' | 'holder'>,
    reason: unknown,
  ): HoldfastError {
    const error = HoldfastError.from(reason);
    this.#report(rejected, error, this.#startSpan(rejected.resource));
    return error;
  }

  /** Runs a check that precedes `verify`, and reports any error as a rejection. */
  reporting<T>(resource: string, check: () => T): T {
    try {
      return check();
    } catch (error) {
      throw this.reportError({ resource: shorten(`${resource}`)!, holder: undefined }, error);
    }
  }

  #report(
    { resource, token, holder }: Pick<RejectEvent, 'resource' | 'token' | 'holder'>,
    error: HoldfastError,
    span: Span | undefined,
  ): void {
    const { mark } = error.details;
    span?.set({ 'holdfast.result': error.code, ...(mark && { 'holdfast.mark': mark }) });
    span?.fail(error);
    span?.end();
    const event = { guard: this.#guard, resource, token, holder, mark, error };
    const { onReject, locks } = this.#options;
    callHook(onReject, event);
    locks?.reportRejection?.(event);
  }

  /**
   * Connects the grant's later rejections to the hooks, and starts a span that lasts until the
   * guard decides.
   */
  #observed<G extends VerifiedGrant>(checked: G): G {
    const onReject = (error: HoldfastError): void =>
      this.#report(grant, error, this.#takeSpan(grant));
    const ensureHeld = (): void => {
      try {
        checked.ensureHeld?.();
      } catch (error) {
        onReject(HoldfastError.from(error));
        throw error;
      }
    };
    const grant: G = { ...checked, onReject, ensureHeld: checked.ensureHeld && ensureHeld };
    const span = this.#startSpan(grant.resource);
    span?.set({ 'holdfast.token': grant.token });
    if (span) this.#spans?.set(onReject, span);
    return grant;
  }

  #startSpan(resource: string): Span | undefined {
    const attributes = { 'holdfast.guard': this.#guard, 'holdfast.resource': resource };
    return this.#options.tracer?.start('holdfast.guard.check', { attributes });
  }

  /** A guard can check the same grant several times, but only the first check gets a span. */
  #takeSpan({ onReject }: VerifiedGrant): Span | undefined {
    if (!onReject) return undefined;
    const span = this.#spans?.get(onReject);
    this.#spans?.delete(onReject);
    return span;
  }

  async #check(presented: PresentedGrant, expected: Expectation) {
    let parsed: ParsedGrant | undefined;
    try {
      const { witnesses } = this.#options;
      parsed = witnesses
        ? await parseCertified(presented, witnesses, this.clock)
        : parsePresented(presented);
      const { ensureHeld, mode, live, certifiedBy, useNumber } = parsed;
      ensureHeld?.();
      if (expected.mustBeLive && !live) throw lockNotNamed();
      this.#checkLock(parsed, expected);
      const { locks, kind, slot } = parsed;
      const grant = {
        token: parsed.token,
        session: parsed.sessionId,
        holder: shorten(parsed.holder),
        backendId: parsed.backendId,
        namespace: parsed.namespace,
        isPermanent: parsed.isPermanent,
        certifiedBy,
        useNumber,
        isReader: mode === 'read',
        ensureHeld,
        onEnd: live?.onEnd?.bind(live),
      };
      return { locks, kind, slot, grant };
    } catch (error) {
      const resource = expected.resource ?? expected.lock ?? shorten(parsed?.locks[0]) ?? 'grant';
      const rejected = { resource, token: parsed?.token, holder: shorten(parsed?.holder) };
      this.reportError(rejected, error);
      throw error;
    }
  }

  #checkLock({ locks, kind }: ParsedGrant, { lock, pattern }: Expectation): void {
    const name = lock ?? pattern;
    const { kind: neededKind = name === undefined ? kind : 'lock' } = this.#options;
    if (pattern !== undefined && !locks.some((each) => matchesLock(pattern, each))) {
      throw wrongLock({ kind: neededKind, lock: pattern }, kind, locks);
    }
    if (kind === neededKind && (lock === undefined || locks.includes(lock))) return;
    throw wrongLock({ kind: neededKind, lock: name }, kind, locks);
  }
}

/** Returns the mark's name. Each semaphore permit has its own mark. */
function markName(lock: string, kind: string, slot: number | undefined): string {
  return kind === 'lock' && slot === undefined ? lock : `${RESERVED}${kind}/${slot ?? ''}/${lock}`;
}

function lockMarkName(lock: string, kind: string, slot: number | undefined): string {
  return markName(lock, kind === 'lock' ? 'all' : `all/${kind}`, slot);
}

function shorten(holder: string | undefined): string | undefined {
  return holder?.slice(0, HOLDER_LENGTH_MAX);
}

function checkResource(resource: string): void {
  if (typeof resource !== 'string') {
    throw invalidArgument(`The resource name must be a string, but got ${typeof resource}.`);
  }
  checkLength(resource);
  if (!resource.startsWith(RESERVED)) return;
  const text = `Can't use ${JSON.stringify(resource)} as a resource name. Names that start with ${RESERVED} are reserved for Holdfast.`;
  throw invalidArgument(text);
}

function checkLength(resource: string): void {
  if (resource.length > 0 && resource.length <= NAME_LENGTH_MAX) return;
  throw invalidArgument(
    `A resource name must have 1 to ${NAME_LENGTH_MAX} characters, but this one has ${resource.length}.`,
  );
}

/** Picks one lock's grant from the result of `verify`. Throws `wrong-lock` if it isn't there. */
export function pickGrant(grants: readonly LockGrant[], needed: DeclaredLock): LockGrant {
  const held = grants.map(({ lockName }) => lockName);
  return (
    grants[held.indexOf(needed.lock)] ??
    rejectGrant(grants[0]!, wrongLock(needed, needed.kind, held))
  );
}

function wrongLock(
  protector: { readonly kind: string; readonly lock: string | undefined },
  kind: string,
  locks: readonly string[],
): HoldfastError {
  const needed =
    protector.lock === undefined
      ? `a ${protector.kind}`
      : `the ${protector.kind} "${protector.lock}"`;
  const text = `This resource is protected by ${needed}, but the grant is for the ${kind} "${locks.join('", "')}". Acquire ${needed} first.`;
  return new HoldfastError('wrong-lock', text);
}

function lockNotNamed(): HoldfastError {
  return invalidArgument(
    "A grant from another process could be for any lock, so you need to say which lock the callback requires: `withFence(grant, callback, { lock: 'seats/1' })`.",
  );
}

function callHook<E>(hook: ((event: E) => void) | undefined, event: E): void {
  if (!hook) return;
  // Hooks only observe, so an error in one must not make a completed write look like it failed. The
  // wrapper catches both sync and async errors.
  const call = async (): Promise<void> => hook(event);
  call().catch(() => {});
}
