/**
 * Checks a presented grant before a guard compares it with the mark: its lock, its seal, and whether it is still held.
 * Also reports the guard's decisions to hooks and traces.
 */
import type { Clock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import type { Attributes, Span } from '../../base/tracer.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { ACCEPTED_LIFE_MS_MAX, NAME_LENGTH_MAX } from '../../model/seal.ts';
import type { Token } from '../../model/token.ts';
import { refusalText, resumedText } from '../fence.ts';
import { hasPassedOn, highestToken, type Mark } from '../marks/mark.ts';
import { verifySeal } from '../seals/seal.ts';
import { checkPlaceholders, type GuardOptions, lockOf } from './guard-options.ts';
import { type ParsedGrant, type PresentedGrant, parsePresented } from './presented-grant.ts';
import type { VerifiedGrant } from './verified-grant.ts';

const HOLDER_LENGTH_MAX = 200;
/** The name prefix of marks that belong to no resource. No lock name begins with it. */
const RESERVED = '.holdfast/';

/** The content of a grant, from its seal if that was verified. */
interface GrantContent {
  readonly locks: readonly string[];
  readonly kind: string;
  readonly slot: number | undefined;
  readonly token: Token;
  readonly holder: string | undefined;
  readonly authority?: string | undefined;
  readonly isSealed?: boolean;
}

export class GrantVerifier {
  readonly clock: Clock;
  readonly #guard: string;
  readonly #options: GuardOptions;
  /** The open spans. Undefined without a tracer. */
  readonly #spans: WeakMap<VerifiedGrant, Span> | undefined;

  /** `guard` is the kind of guard, such as `file`. */
  constructor(guard: string, options: GuardOptions) {
    checkPlaceholders(options);
    this.#guard = guard;
    this.#options = options;
    this.clock = options.clock ?? systemClock;
    if (options.tracer) this.#spans = new WeakMap();
  }

  /**
   * Verifies a grant of the lock that protects `resource`. A guard that has stored the declared lock passes it as
   * `stored`. Errors: `token-invalid`, `wrong-lock`, `token-unsealed`, `invalid-argument`, `grant-lost`;
   * `unavailable` when the key of a seal cannot be fetched.
   */
  async verify(
    presented: PresentedGrant,
    resource: string,
    stored?: { lock: string },
  ): Promise<VerifiedGrant> {
    checkResource(resource);
    return await this.#traced(resource, async () => {
      const declared = lockOf(this.#options, resource);
      const { lock } = stored ?? declared;
      const { slot, grant } = await this.#check(presented, resource, lock);
      const sharedMark = declared.kind === 'lock' ? 'all' : `all/${declared.kind}`;
      return Object.assign(grant, {
        resource: markName(resource, 'lock', slot),
        lock: `${declared.kind} ${lock}`,
        permitOf: stored || slot === undefined ? undefined : resource,
        lockMark: stored ? undefined : markName(lock, sharedMark, slot),
      });
    });
  }

  /**
   * Verifies a grant for a guard whose marks belong to locks. Returns one result for each lock of the grant. If `lock`
   * or the option `kind` is set, grants of other locks or kinds are refused.
   */
  async verifyAny(
    presented: PresentedGrant,
    lock: string | undefined = this.#options.lock,
  ): Promise<readonly VerifiedGrant[]> {
    const { locks, kind, slot, grant } = await this.#check(presented, 'grant', lock);
    for (const name of locks) checkLength(name);
    // Sorted, so that two transactions cannot wait for each other.
    const resources = [...locks].sort().map((name) => markName(name, kind, slot));
    const trace = (resource: string): Promise<VerifiedGrant> =>
      this.#traced(resource, async () => ({ resource, ...grant }));
    return await Promise.all(resources.map(trace));
  }

  /** The name of the mark that `verify` returns for a resource. Each permit of a semaphore has its own. */
  markOfResource(resource: string, slot: number | undefined): string {
    this.#checkSlot(slot);
    return markName(resource, 'lock', slot);
  }

  /** The name of the mark that `verifyAny` returns for a lock. */
  markOfLock(lock: string, slot: number | undefined): string {
    this.#checkSlot(slot);
    return markName(lock, this.#options.kind ?? 'lock', slot);
  }

  #checkSlot(slot: number | undefined): void {
    const { kind = 'lock' } = this.#options;
    if ((kind === 'semaphore') === (slot !== undefined)) return;
    const expected = slot === undefined ? 'the number of a permit' : `nothing for a ${kind}`;
    throw invalidArgument(`slot: expected ${expected}, got ${slot}`);
  }

  /** Calls the hook, and ends the span. */
  reportAdmitted(grant: VerifiedGrant): void {
    const span = this.#spans?.get(grant);
    if (span) this.#endSpan(grant, span, { 'holdfast.result': 'admitted' });
    const { onAdmit } = this.#options;
    if (onAdmit) callHook(onAdmit, { guard: this.#guard, ...grant });
  }

  /** Calls the hooks, ends the span, and returns the error for the caller to throw. */
  reportRefused(grant: VerifiedGrant, mark: Mark): HoldfastError {
    const { token } = grant;
    const highest = highestToken(mark);
    const text = hasPassedOn(grant, mark)
      ? resumedText(token)
      : `${refusalText(token, highest)}${highest === mark.token ? raisedBy(mark) : ' (raised by a holder that has not written)'}`;
    const error = new HoldfastError('stale', text, { token, mark: highest });
    const span = this.#spans?.get(grant);
    if (span) {
      span.fail(error);
      const attributes = { 'holdfast.result': 'stale', 'holdfast.mark': highest };
      this.#endSpan(grant, span, attributes);
    }
    const event = { guard: this.#guard, ...grant, error, mark: highest };
    callHook(this.#options.onRefuse, event);
    if (grant.fresh) callHook(this.#options.onFreshRefused, event);
    return error;
  }

  /** Starts a span that ends with the guard's decision. If the guard never decides, the span is not recorded. */
  async #traced(resource: string, verify: () => Promise<VerifiedGrant>): Promise<VerifiedGrant> {
    if (!this.#spans) return await verify();
    const attributes = { 'holdfast.guard': this.#guard, 'holdfast.resource': resource };
    const span = this.#options.tracer!.start('holdfast.guard.check', { attributes });
    try {
      const grant = await verify();
      span.set({ 'holdfast.token': grant.token });
      this.#spans.set(grant, span);
      return grant;
    } catch (error) {
      span.set({ 'holdfast.result': HoldfastError.from(error).code });
      span.fail(error);
      span.end();
      throw error;
    }
  }

  /** A guard may decide about one grant several times. Only the first decision counts. */
  #endSpan(grant: VerifiedGrant, span: Span, attributes: Attributes): void {
    this.#spans?.delete(grant);
    span.set(attributes);
    span.end();
  }

  async #check(presented: PresentedGrant, resource: string, lock: string | undefined) {
    let parsed: Partial<ParsedGrant> = {};
    try {
      parsed = parsePresented(presented);
      parsed.ensureHeld?.();
      const { generation, ensureHeld, mode } = parsed;
      const content = await this.#checkSeal(parsed as ParsedGrant, lock);
      const { locks, kind, slot, token, authority, isSealed = false } = content;
      this.#checkLock(locks, kind, lock);
      // A client's claim of `fresh` counts only with a seal. Otherwise a client could raise a false alarm with an old
      // or invented grant.
      const fresh = parsed.fresh === true || (parsed.fresh === 'claimed' && isSealed);
      const holder = shorten(content.holder);
      const isReader = mode === 'read';
      const grant = { token, holder, fresh, isSealed, generation, authority, isReader, ensureHeld };
      return { locks, kind, slot, grant };
    } catch (error) {
      if (HoldfastError.is(error)) {
        const { holder } = parsed;
        const fresh = parsed.fresh === true;
        const event = { guard: this.#guard, resource, holder: shorten(holder), fresh, error };
        callHook(this.#options.onRefuse, event);
      }
      throw error;
    }
  }

  #checkLock(locks: readonly string[], kind: string, lock: string | undefined): void {
    const { kind: expected = lock === undefined ? kind : 'lock' } = this.#options;
    if (kind === expected && (lock === undefined || locks.includes(lock))) return;
    const needed = lock === undefined ? `a ${expected}` : `the ${expected} "${lock}"`;
    throw new HoldfastError(
      'wrong-lock',
      `this is protected by ${needed}, and the grant is of the ${kind} "${locks.join('", "')}": acquire ${needed} first`,
    );
  }

  async #checkSeal(parsed: ParsedGrant, lock: string | undefined): Promise<GrantContent> {
    const { seal, locks, token, holder, kind, slot, authorityName } = parsed;
    const rule = this.#options.seal;
    if (seal === undefined && rule?.required) {
      const text = 'this guard admits only sealed tokens: show `await grant.sealedToken()`';
      throw new HoldfastError('token-unsealed', text, { seal: 'missing' });
    }
    if (seal === undefined || !rule) {
      // A guard without keys accepts a plain token that comes with a seal, but reads no token from the seal itself.
      if (locks && token !== undefined)
        return { locks, kind, slot, token, holder, authority: authorityName };
      throw new HoldfastError('token-unsealed', 'this guard has no keys to verify a seal with', {
        seal: 'unknown-key',
      });
    }
    // The generation is not signed. A forged one would lock out the real holder.
    if (parsed.generation) {
      throw new HoldfastError('token-invalid', 'a sealed token has no generation');
    }
    await rule.keys.ready?.(seal);
    const { tenant = '', skewMs, lifeMsMax = ACCEPTED_LIFE_MS_MAX } = rule;
    const expected = { resource: lock, tenant, token, skewMs, lifeMsMax };
    const claims = verifySeal(rule.keys, seal, expected, this.clock.wall());
    return { ...claims, locks: [claims.resource], kind: 'lock', slot: undefined, isSealed: true };
  }
}

/** Each permit of a semaphore has its own mark. */
function markName(lock: string, kind: string, slot: number | undefined): string {
  return kind === 'lock' && slot === undefined ? lock : `${RESERVED}${kind}/${slot ?? ''}/${lock}`;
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

function raisedBy({ holder, atMs }: Mark): string {
  const at = atMs === undefined ? '' : ` at ${new Date(atMs).toISOString()}`;
  return holder || at ? ` (raised${holder ? ` by ${holder}` : ''}${at})` : '';
}

function callHook<E>(hook: ((event: E) => void) | undefined, event: E): void {
  // A hook only observes: its error must not make a completed effect look failed. A hook may be async.
  const call = async (): Promise<void> => hook?.(event);
  call().catch(() => {});
}
