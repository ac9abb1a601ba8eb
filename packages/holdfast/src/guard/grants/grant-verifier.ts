/**
 * Checks a presented grant before a guard compares it with the mark: its lock, its signed token or certificate, and whether it is still held.
 * Also reports the guard's decisions to hooks and traces.
 */
import type { Clock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import type { Span } from '../../base/tracer.ts';
import { parseDuration } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { ACCEPTED_LIFE_MS_MAX, NAME_LENGTH_MAX } from '../../model/signed-token.ts';
import type { Token } from '../../model/token.ts';
import { type Mark, rejectionBy } from '../marks/mark.ts';
import { verifySignedToken } from '../signed-tokens/signed-token.ts';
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
/** The name prefix of marks that belong to no resource. No lock name begins with it. */
const RESERVED = '.holdfast/';

/** The options of `verify` for a guard that keeps a mark for each resource. */
export interface ResourceMarkOptions {
  /** The grant must belong to the lock that protects this resource. */
  readonly resource: string;
  /** The lock that the guard has stored for the resource. Default: the lock that the guard's options declare. */
  readonly storedLock?: string | undefined;
}

/** The options of `verify` for a guard that keeps a mark for each lock. The guard's options `lock` and `kind` apply too. */
export interface LockMarkOptions {
  /** The grant must include this lock. */
  readonly lock?: string | undefined;
  /**
   * Refuses a grant from another process with `invalid-argument`, unless `lock` or the guard's options name one lock.
   * A guard sets it if it cannot see what the work changes, because the sender could present a grant of any lock.
   */
  readonly mustKnowLock?: boolean;
  /** Selects the marks that fence all resources of a lock at once. The result for a resource names them in `lockMark`. */
  readonly coversAllResources?: boolean;
}

export type VerifyOptions = ResourceMarkOptions | LockMarkOptions;

/** A grant has at least one lock, so the list is never empty. */
export type VerifiedGrants = readonly [LockGrant, ...LockGrant[]];

/** The content of a grant, from its signed token if that was verified. */
interface GrantContent {
  readonly locks: readonly string[];
  readonly kind: string;
  readonly slot: number | undefined;
  readonly token: Token;
  readonly holder: string | undefined;
  readonly backendId?: string | undefined;
  readonly session?: string | undefined;
  readonly isSignedToken?: boolean;
}

/** The lock to which a presented grant must belong. */
interface Expectation {
  /** The resource that the report of a refusal names. Default: the grant's lock. */
  readonly resource?: string;
  readonly lock: string | undefined;
  readonly pattern?: string | undefined;
  /**
   * Whether only a grant that this process holds is accepted, because the guard does not know which lock the work
   * needs.
   */
  readonly mustBeLive?: boolean;
}

export class GrantVerifier {
  readonly clock: Clock;
  readonly #guard: string;
  readonly #options: GuardOptions & WitnessOption;
  /**
   * The open spans, if there is a tracer. The key is a grant's `onReject`, because all copies of the grant share that
   * function.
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
   * Verifies a grant, and returns one result for each mark that the guard must compare it with: the mark of `resource`,
   * or else the mark of each lock of the grant. Errors: `invalid-token`, `wrong-lock`, `token-unsigned`,
   * `invalid-argument`, `lock-lost`; `unavailable` when the key of a signed token cannot be fetched.
   */
  verify(presented: PresentedGrant, options: VerifyOptions = {}): Promise<VerifiedGrants> {
    // A resource that is undefined by mistake must be refused, and not select the marks of locks.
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
    // The marks are sorted, so that two transactions cannot wait for each other.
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

  /** Reports the admission of a transaction lock, which has no token. */
  reportHeld(resource: string): void {
    callHook(this.#options.onAccept, {
      guard: this.#guard,
      resource,
      token: undefined,
      holder: undefined,
    });
  }

  /** Reports that the mark has refused the grant. Returns the error, `stale-token` or `token-too-old`, for the caller to throw. */
  reportRejected(grant: VerifiedGrant, mark: Mark): HoldfastError {
    const error = rejectionBy(mark, grant);
    this.#report(grant, error, this.#takeSpan(grant));
    return error;
  }

  /** Reports a refusal for which there is no verified grant, and returns its error. */
  reportError(
    rejected: Pick<RejectEvent, 'resource' | 'token' | 'holder'>,
    reason: unknown,
  ): HoldfastError {
    const error = HoldfastError.from(reason);
    this.#report(rejected, error, this.#startSpan(rejected.resource));
    return error;
  }

  /** Runs a check that comes before `verify`, and reports its error as a refusal. */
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

  /** Makes later refusals of the grant reach the hooks, and starts a span that ends with the guard's decision. */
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

  /** A guard may decide about one grant several times. Only the first decision has a span. */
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
      const content = await this.#checkSignedToken(parsed, expected.lock);
      this.#checkLock(content, expected);
      const { locks, kind, slot, token, session, backendId, isSignedToken = false } = content;
      const holder = shorten(content.holder);
      const isReader = mode === 'read';
      const grant = {
        token,
        session,
        holder,
        isSignedToken,
        backendId,
        // A signed token does not cover the namespace.
        namespace: isSignedToken && !live ? undefined : parsed.namespace,
        isPermanent: parsed.isPermanent,
        certifiedBy,
        useNumber,
        isReader,
        ensureHeld,
        onEnd: live?.onEnd?.bind(live),
      };
      return { locks, kind, slot, grant };
    } catch (error) {
      const resource = expected.resource ?? expected.lock ?? shorten(parsed?.locks?.[0]) ?? 'grant';
      const rejected = { resource, token: parsed?.token, holder: shorten(parsed?.holder) };
      this.reportError(rejected, error);
      throw error;
    }
  }

  #checkLock({ locks, kind }: GrantContent, { lock, pattern }: Expectation): void {
    const name = lock ?? pattern;
    const { kind: neededKind = name === undefined ? kind : 'lock' } = this.#options;
    if (pattern !== undefined && !locks.some((each) => matchesLock(pattern, each))) {
      throw wrongLock({ kind: neededKind, lock: pattern }, kind, locks);
    }
    if (kind === neededKind && (lock === undefined || locks.includes(lock))) return;
    throw wrongLock({ kind: neededKind, lock: name }, kind, locks);
  }

  async #checkSignedToken(parsed: ParsedGrant, lock: string | undefined): Promise<GrantContent> {
    const { locks, token, holder, kind, slot, backendId, sessionId, live } = parsed;
    const rule = this.#options.signedTokens;
    const signed =
      parsed.signed ?? (rule?.required ? (await live?.signedToken?.())?.signed : undefined);
    if (signed === undefined && rule?.required) {
      const text = 'this guard admits only signed tokens: show `await grant.signedToken()`';
      throw new HoldfastError('token-unsigned', text, { signedToken: 'missing' });
    }
    if (signed === undefined || !rule) {
      // A guard without keys accepts a plain token that comes with a signed token, but reads no token from the signed token itself.
      if (locks && token !== undefined)
        return { locks, kind, slot, token, holder, backendId, session: sessionId };
      throw new HoldfastError(
        'token-unsigned',
        'this guard has no keys to verify a signed token with',
        {
          signedToken: 'unknown-key',
        },
      );
    }
    await rule.keys.ready?.(signed);
    const { tenant = '', skew = 0 } = rule;
    const skewMs = parseDuration(skew, 'signedTokens.skew');
    const expected = { resource: lock, tenant, token, skewMs, lifeMsMax: ACCEPTED_LIFE_MS_MAX };
    const claims = verifySignedToken(rule.keys, signed, expected, this.clock.wall());
    // The session is not signed either, so the guard trusts it only if this process holds the grant.
    const session = live && sessionId;
    return {
      ...claims,
      session,
      locks: [claims.resource],
      kind: 'lock',
      slot: undefined,
      isSignedToken: true,
    };
  }
}

/** Each permit of a semaphore has its own mark. */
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
    throw invalidArgument(`resource: expected a name, got ${typeof resource}`);
  }
  checkLength(resource);
  if (!resource.startsWith(RESERVED)) return;
  const text = `${JSON.stringify(resource)}: names that begin with ${RESERVED} are reserved for the marks of locks`;
  throw invalidArgument(text);
}

function checkLength(resource: string): void {
  if (resource.length > 0 && resource.length <= NAME_LENGTH_MAX) return;
  throw invalidArgument(
    `the name of a resource has 1 to ${NAME_LENGTH_MAX} characters, not ${resource.length}`,
  );
}

/** Picks the grant of one lock from the result of `verify`. Errors: `wrong-lock`. */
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
  const text = `this is protected by ${needed}, and the grant is of the ${kind} "${locks.join('", "')}": acquire ${needed} first`;
  return new HoldfastError('wrong-lock', text);
}

function lockNotNamed(): HoldfastError {
  return invalidArgument(
    "a received grant may be of any lock: say which one the work needs, as in withFence(grant, callback, { lock: 'seats/1' })",
  );
}

function callHook<E>(hook: ((event: E) => void) | undefined, event: E): void {
  if (!hook) return;
  // A hook only observes: its error must not make a completed effect look failed. A hook may be async.
  const call = async (): Promise<void> => hook(event);
  call().catch(() => {});
}
