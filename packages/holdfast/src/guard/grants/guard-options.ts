/** The options that all guards have in common. */

import type { Clock } from '../../base/clock.ts';
import type { Tracer } from '../../base/tracer.ts';
import type { LockClient } from '../../client/client.ts';
import { checkWitnesses, type Witnesses } from '../../model/certification.ts';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { LockKind } from '../../model/grant.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import type { Token } from '../../model/token.ts';
import { Pruning } from '../marks/pruning.ts';
import type { SigningKeySet } from '../signed-tokens/signed-token.ts';

export interface AcceptEvent {
  /** The kind of guard, such as `file`. */
  readonly guard: string;
  readonly resource: string;
  /** A transaction lock on PostgreSQL has none. */
  readonly token: Token | undefined;
  readonly holder: string | undefined;
}

export interface RejectEvent extends Omit<AcceptEvent, 'token'> {
  readonly error: HoldfastError;
  /** Absent if no token could be read. */
  readonly token?: Token | undefined;
  /** Absent if the grant was refused before it was compared with the mark. */
  readonly mark?: Token | undefined;
}

/** @beta */
export interface SignedTokenRule {
  /** A fixed set of keys, or keys that are fetched from their server (`fetchSigningKeys`). */
  readonly keys: SigningKeySet & { ready?(signedToken: string): Promise<void> };
  /**
   * Refuse received grants without a signature, and fetch one for a grant that this process holds. Otherwise a signed token is
   * verified only if there is one. @default false
   */
  readonly required?: boolean | undefined;
  /**
   * The tenant whose signed tokens are accepted. By default only signed tokens without a tenant are accepted, because any tenant can
   * create a lock of any name.
   */
  readonly tenant?: string | undefined;
  /** The largest difference between the clocks of the guard and the server. @default 0 */
  readonly skew?: Duration | undefined;
}

export interface WitnessOption {
  /** Admits only uses that a holder has signed with a certificate of these witnesses; see `@holdfast/byzantine`. @beta */
  readonly witnesses?: Witnesses | undefined;
}

/** A client from `connect` or `connectKubernetes`. */
export interface LockProvider extends Pick<LockClient, 'identity' | 'election' | 'close'> {
  /** @internal */
  readonly backend?: LockClient['backend'];
  /** @internal */
  readonly reportRejection?: LockClient['reportRejection'];
  /** @internal */
  readonly createLock: LockClient['createLock'];
}

export interface GuardOptions {
  /** The client that takes the locks for `withLock`. Refusals are reported to it, so that the console shows them. */
  readonly locks?: LockProvider | undefined;
  /**
   * The lock that protects a resource, by the resource's name: `orders/{name}`. Without `{name}`, one
   * lock protects everything. @default '{name}'
   */
  readonly lock?: string | undefined;
  /** The kind of grants that the guard admits. `lock` includes elections. @default 'lock' */
  readonly kind?: LockKind | undefined;
  /** For metrics. Errors that a hook throws are ignored, because the guard has already decided. */
  readonly onAccept?: ((event: AcceptEvent) => void) | undefined;
  /** Called for each refusal, for example to log a stale holder. */
  readonly onReject?: ((event: RejectEvent) => void) | undefined;
  /**
   * Forgets the marks that were not used for this time. A token that is not newer than all of them is then refused
   * with `token-too-old` where it finds no mark. Choose much more than the longest life of a grant. Default: keep all marks.
   */
  readonly markRetention?: Duration | undefined;
  /** Checks the signatures of signed tokens, against clients that invent a token. @beta */
  readonly signedTokens?: SignedTokenRule | undefined;
  readonly clock?: Clock | undefined;
  /** Records a span for each check, from the presented grant to the decision. */
  readonly tracer?: Tracer | undefined;
}

const GUARD_OPTIONS: OptionNames<GuardOptions> = {
  locks: true,
  lock: 'string',
  kind: true,
  onAccept: 'function',
  onReject: 'function',
  markRetention: true,
  signedTokens: true,
  clock: true,
  tracer: true,
};
const KINDS: Readonly<Record<LockKind, true>> = {
  lock: true,
  'read-write-lock': true,
  semaphore: true,
};
const SIGNED_TOKEN_RULE: OptionNames<SignedTokenRule> = {
  keys: true,
  required: 'boolean',
  tenant: 'string',
  skew: true,
};

/** Refuses unknown options, also in `signedTokens`, and an unknown `kind`. `own` names the options that only this guard has. */
export function checkGuardOptions<T extends GuardOptions>(
  options: T,
  own: OptionNames<Omit<T, keyof GuardOptions>>,
): void {
  checkWitnessOption(options ?? {}, 'witnesses' in own);
  checkOptions<GuardOptions>(options, { ...GUARD_OPTIONS, ...own });
  if (options.signedTokens !== undefined) checkSignedTokenRule(options.signedTokens);
  if (options.locks !== undefined && !isLockProvider(options.locks)) {
    throw invalidArgument('locks: expected the result of `await connect(…)`');
  }
  if (Pruning.after(options.markRetention) && !hasLockForEach(options)) {
    throw invalidArgument(
      `markRetention needs a lock for each name, such as '${options.lock}/{name}': a long-lived holder of one lock for all would be refused`,
    );
  }
  const { kind = 'lock' } = options;
  if (Object.hasOwn(KINDS, kind)) return;
  const text = `kind: expected ${Object.keys(KINDS).join(', ')}, got ${JSON.stringify(kind)}`;
  throw invalidArgument(text);
}

export function isLockProvider(value: unknown): value is LockProvider {
  return typeof Object(value).createLock === 'function';
}

function checkWitnessOption(
  { witnesses, signedTokens, kind = 'lock' }: GuardOptions & WitnessOption,
  isSupported: boolean,
): void {
  if (witnesses !== undefined && !isSupported) {
    const text =
      'witnesses: this guard cannot check signed uses; use guardFiles, or put the resource behind guardHttp';
    throw new HoldfastError('unsupported', text);
  }
  if (checkWitnesses(witnesses) && (signedTokens || kind !== 'lock')) {
    throw invalidArgument(
      'witnesses certify only plain locks and elections, and need no signature: remove `kind` and `signedTokens`',
    );
  }
}

function checkSignedTokenRule(rule: SignedTokenRule): void {
  checkOptions(rule, SIGNED_TOKEN_RULE);
  parseDuration(rule.skew ?? 0, 'signedTokens.skew');
  if (rule.keys?.verifiers) return;
  const text =
    'signedTokens.keys: expected the result of `signingKeySet(…)` or of `await fetchSigningKeys(…)`';
  throw invalidArgument(text);
}

/**
 * For guards with one mark for each resource. They cannot support semaphores, which need a mark for each permit.
 * Errors: `invalid-argument`.
 */
export function ensureNotSemaphore({ kind }: Pick<GuardOptions, 'kind'>, resources: string): void {
  if (kind !== 'semaphore') return;
  const text = `a semaphore cannot protect ${resources}, because its holders overwrite each other: use a lock`;
  throw invalidArgument(text);
}

/** Errors: `invalid-argument`. */
export function ensureNoPruning({ markRetention }: GuardOptions, reason: string): void {
  if (markRetention !== undefined)
    throw invalidArgument(`markRetention is not supported: ${reason}`);
}

const NAME = '{name}';

/** The lock that protects a resource. */
export function lockOf(
  { lock = NAME, kind = 'lock' }: Pick<GuardOptions, 'lock' | 'kind'>,
  resource: string,
): { readonly lock: string; readonly kind: LockKind } {
  return { kind, lock: lock.replaceAll(NAME, () => resource) };
}

/** Whether the pattern gives this lock for some resource. */
export function matchesLock(pattern: string, lock: string): boolean {
  return lock === pattern || resourceOf(pattern, lock) !== undefined;
}

/** The one resource for which the pattern gives this lock. Undefined if it does so for none, or for all. */
export function resourceOf(pattern: string, lock: string): string | undefined {
  const parts = pattern.split(NAME);
  if (parts.length === 1) return undefined;
  const start = parts[0]!.length;
  const nameLength = (lock.length - parts.join('').length) / (parts.length - 1);
  const name = lock.slice(start, start + nameLength);
  return nameLength > 0 && parts.join(name) === lock ? name : undefined;
}

/** Refuses placeholders that would be taken literally. Errors: `invalid-argument`. */
export function checkPlaceholders({ lock = NAME }: Pick<GuardOptions, 'lock'>): void {
  const [unknown] = lock.match(/\$\{\w*\}/) ?? lock.replaceAll(NAME, '').match(/\{\w*\}/) ?? [];
  if (unknown === undefined) return;
  const text = `lock: ${unknown} in "${lock}" is not known; write {name} for the name of the resource`;
  throw invalidArgument(text);
}

/** Whether each resource has a lock of its own. */
export function hasLockForEach({ lock = NAME }: Pick<GuardOptions, 'lock'>): boolean {
  return lock.includes(NAME);
}
