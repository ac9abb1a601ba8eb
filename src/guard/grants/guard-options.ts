/** The options that all guards have in common. */

import type { Clock } from '../../base/clock.ts';
import type { Tracer } from '../../base/tracer.ts';
import type { Client } from '../../client.ts';
import { type HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { LockKind } from '../../model/grant.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import type { Token } from '../../model/token.ts';
import type { SealKeySet } from '../seals/seal.ts';
import type { VerifiedGrant } from './verified-grant.ts';

export interface AdmissionEvent extends VerifiedGrant {
  /** The kind of guard, such as `file`. */
  readonly guard: string;
}

export interface RefusalEvent extends Omit<VerifiedGrant, 'token'> {
  readonly guard: string;
  readonly error: HoldfastError;
  /** Absent if the text that was presented contains no token. */
  readonly token?: Token;
  /** Absent if the grant was refused before it was compared with the mark. */
  readonly mark?: Token;
}

export interface SealRule {
  /** A fixed set of keys, or keys that are fetched from their authority (`fetchSealKeys`). */
  readonly keys: SealKeySet & { ready?(sealed: string): Promise<void> };
  /** Refuse grants without a seal. Otherwise a seal is verified only if there is one. @default false */
  readonly required?: boolean | undefined;
  /**
   * The tenant whose seals are accepted. By default only seals without a tenant are accepted, because any tenant can
   * create a lock of any name.
   */
  readonly tenant?: string | undefined;
  /** The largest difference between the clocks of the guard and the authority. @default 0 */
  readonly skewMs?: number | undefined;
  /**
   * The longest remaining validity of a seal. A longer one means that the guard's clock is behind, and the seal is
   * refused. @default 11 minutes
   */
  readonly lifeMsMax?: number | undefined;
}

export interface GuardOptions {
  /** The client that takes the locks for `withLock`. Refusals are reported to it, so that the console shows them. */
  readonly hf?: Client | undefined;
  /**
   * The lock that protects a resource, by the resource's name: `orders/{name}`. Without `{name}`, one
   * lock protects everything. @default '{name}'
   */
  readonly lock?: string | undefined;
  /** @default 'lock', which includes elections */
  readonly kind?: LockKind | undefined;
  /** For metrics. Errors that a hook throws are ignored, because the guard has already decided. */
  readonly onAdmit?: ((event: AdmissionEvent) => void) | undefined;
  readonly onRefuse?: ((event: RefusalEvent) => void) | undefined;
  /**
   * Called when a token is refused although its holder has just confirmed it at the authority. The authority has then
   * lost history, as after a restore: run `holdfast advance --above MARK`.
   */
  readonly onFreshRefused?: ((event: RefusalEvent & { readonly mark: Token }) => void) | undefined;
  readonly seal?: SealRule | undefined;
  readonly clock?: Clock | undefined;
  /** Records a span for each check, from the presented grant to the decision. */
  readonly tracer?: Tracer | undefined;
}

const GUARD_OPTIONS: OptionNames<GuardOptions> = {
  hf: true,
  lock: 'string',
  kind: true,
  onAdmit: 'function',
  onRefuse: 'function',
  onFreshRefused: 'function',
  seal: true,
  clock: true,
  tracer: true,
};
const KINDS: Readonly<Record<LockKind, true>> = {
  lock: true,
  'read-write-lock': true,
  semaphore: true,
};
const SEAL_RULE: OptionNames<SealRule> = {
  keys: true,
  required: 'boolean',
  tenant: 'string',
  skewMs: 'number',
  lifeMsMax: 'number',
};

/** Refuses unknown options, also in `seal`, and an unknown `kind`. `own` names the options that only this guard has. */
export function checkGuardOptions<T extends GuardOptions>(
  options: T,
  own: OptionNames<Omit<T, keyof GuardOptions>>,
): void {
  checkOptions<GuardOptions>(options, { ...GUARD_OPTIONS, ...own });
  if (options.seal !== undefined) checkSealRule(options.seal);
  const { kind = 'lock' } = options;
  if (Object.hasOwn(KINDS, kind)) return;
  const text = `kind: expected ${Object.keys(KINDS).join(', ')}, got ${JSON.stringify(kind)}`;
  throw invalidArgument(text);
}

function checkSealRule(rule: SealRule): void {
  checkOptions(rule, SEAL_RULE);
  if (rule.keys?.verifiers) return;
  const text = 'seal.keys: expected the result of `sealKeySet(…)` or of `await fetchSealKeys(…)`';
  throw invalidArgument(text);
}

/**
 * For guards with one mark for each resource. They cannot support semaphores, which need a mark for each permit.
 * Errors: `invalid-argument`.
 */
export function refuseSemaphore({ kind }: Pick<GuardOptions, 'kind'>, resources: string): void {
  if (kind !== 'semaphore') return;
  const text = `a semaphore cannot protect ${resources}, because its holders overwrite each other: use a lock`;
  throw invalidArgument(text);
}

const NAME = '{name}';

/** The lock that protects a resource. */
export function lockOf(
  { lock = NAME, kind = 'lock' }: Pick<GuardOptions, 'lock' | 'kind'>,
  resource: string,
): { readonly lock: string; readonly kind: LockKind } {
  return { kind, lock: lock.replaceAll(NAME, () => resource) };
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
