/** The options that all guards have in common. */

import type { Clock } from '../../base/clock.ts';
import type { Tracer } from '../../base/tracer.ts';
import type { LockClient } from '../../client/client.ts';
import { checkWitnesses, type Witnesses } from '../../model/certification.ts';
import type { Duration } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { LockKind } from '../../model/grant.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import type { Token } from '../../model/token.ts';
import { Pruning } from '../marks/pruning.ts';

export interface AcceptEvent {
  /** The kind of guard, such as `file`. */
  readonly guard: string;
  readonly resource: string;
  /**
   * The fencing token. It's `undefined` for a PostgreSQL transaction lock, which doesn't have one.
   */
  readonly token: Token | undefined;
  readonly holder: string | undefined;
}

export interface RejectEvent extends Omit<AcceptEvent, 'token'> {
  readonly error: HoldfastError;
  /** The rejected fencing token, if the guard could read one. It's 0 for a lost transaction lock. */
  readonly token?: Token | undefined;
  /**
   * The resource's high-water mark. Missing if the grant was rejected before its token was
   * compared.
   */
  readonly mark?: Token | undefined;
}

export interface WitnessOption {
  /**
   * Only accepts operations that the holder has signed using a certificate from these witnesses.
   * See `@holdfast/byzantine`.
   * @beta
   */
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
  /**
   * The client that `withLock` acquires locks with. The guard also reports rejections to this
   * client, so that they show up in the console.
   */
  readonly locks?: LockProvider | undefined;
  /**
   * Which lock protects each resource, as a pattern like `orders/{name}`, where `{name}` is the
   * resource's name. If you leave out `{name}`, one lock protects everything.
   * @default '{name}'
   */
  readonly lock?: string | undefined;
  /**
   * The kind of lock that the guard accepts grants from. `lock` includes elections. @default 'lock'
   */
  readonly kind?: LockKind | undefined;
  /**
   * Called when the guard accepts a grant, for example to record metrics. Errors thrown by hooks
   * are ignored, because the guard has already decided.
   */
  readonly onAccept?: ((event: AcceptEvent) => void) | undefined;
  /** Called when the guard rejects a grant, for example to log a stale holder. */
  readonly onReject?: ((event: RejectEvent) => void) | undefined;
  /**
   * Prunes high-water marks that haven't been used for this long. By default, marks are kept
   * forever.
   *
   * Choose a value much longer than you ever hold a lock. After pruning, a resource without a mark
   * only accepts tokens that are newer than every pruned mark, and rejects the rest with
   * `token-too-old`.
   */
  readonly markRetention?: Duration | undefined;
  readonly clock?: Clock | undefined;
  /** Records a span for each check, from receiving the grant to accepting or rejecting it. */
  readonly tracer?: Tracer | undefined;
}

const GUARD_OPTIONS: OptionNames<GuardOptions> = {
  locks: true,
  lock: 'string',
  kind: true,
  onAccept: 'function',
  onReject: 'function',
  markRetention: true,
  clock: true,
  tracer: true,
};
const KINDS: Readonly<Record<LockKind, true>> = {
  lock: true,
  'read-write-lock': true,
  semaphore: true,
};

/**
 * Rejects an unknown `kind` and unknown options. `own` lists the options that are specific
 * to this guard.
 */
export function checkGuardOptions<T extends GuardOptions>(
  options: T,
  own: OptionNames<Omit<T, keyof GuardOptions>>,
): void {
  checkWitnessOption(options ?? {}, 'witnesses' in own);
  checkOptions<GuardOptions>(options, { ...GUARD_OPTIONS, ...own });
  if (options.locks !== undefined && !isLockProvider(options.locks)) {
    throw invalidArgument('The `locks` option must be the result of `await connect(…)`.');
  }
  if (Pruning.after(options.markRetention) && !hasLockForEach(options)) {
    throw invalidArgument(
      `\`markRetention\` requires a separate lock for each name, such as '${options.lock}/{name}'. With a single lock, pruning would cause a long-running holder to be rejected.`,
    );
  }
  const { kind = 'lock' } = options;
  if (Object.hasOwn(KINDS, kind)) return;
  const text = `The \`kind\` option must be one of ${Object.keys(KINDS).join(', ')}, but got ${JSON.stringify(kind)}.`;
  throw invalidArgument(text);
}

export function isLockProvider(value: unknown): value is LockProvider {
  return typeof Object(value).createLock === 'function';
}

function checkWitnessOption(
  { witnesses, kind = 'lock' }: GuardOptions & WitnessOption,
  isSupported: boolean,
): void {
  if (witnesses !== undefined && !isSupported) {
    const text =
      "This guard doesn't support `witnesses`, because it can't verify signed operations. Use `guardFiles`, or put the resource behind `guardHttp`.";
    throw new HoldfastError('unsupported', text);
  }
  if (checkWitnesses(witnesses) && kind !== 'lock') {
    throw invalidArgument(
      'Witnesses only certify plain locks and elections. Remove the `kind` option.',
    );
  }
}

/**
 * Throws `invalid-argument` for a semaphore. Guards that keep one mark per resource call this,
 * because a semaphore needs one mark per permit.
 */
export function ensureNotSemaphore({ kind }: Pick<GuardOptions, 'kind'>, resources: string): void {
  if (kind !== 'semaphore') return;
  const text = `A semaphore can't protect ${resources}, because its holders would overwrite each other. Use a lock instead.`;
  throw invalidArgument(text);
}

/**
 * Throws `invalid-argument` if `markRetention` is set. `reason` follows "because" in the message.
 */
export function ensureNoPruning({ markRetention }: GuardOptions, reason: string): void {
  if (markRetention !== undefined)
    throw invalidArgument(
      `This guard doesn't support \`markRetention\`, because ${reason}. Remove the option.`,
    );
}

const NAME = '{name}';

/** Returns the lock that protects a resource. */
export function lockOf(
  { lock = NAME, kind = 'lock' }: Pick<GuardOptions, 'lock' | 'kind'>,
  resource: string,
): { readonly lock: string; readonly kind: LockKind } {
  return { kind, lock: lock.replaceAll(NAME, () => resource) };
}

/** Whether the pattern expands to this lock for some resource. */
export function matchesLock(pattern: string, lock: string): boolean {
  return lock === pattern || resourceOf(pattern, lock) !== undefined;
}

/**
 * Returns the resource name that makes the pattern expand to this lock. Returns `undefined` if no
 * name does, or if the pattern has no `{name}`.
 */
export function resourceOf(pattern: string, lock: string): string | undefined {
  const parts = pattern.split(NAME);
  if (parts.length === 1) return undefined;
  const start = parts[0]!.length;
  const nameLength = (lock.length - parts.join('').length) / (parts.length - 1);
  const name = lock.slice(start, start + nameLength);
  return nameLength > 0 && parts.join(name) === lock ? name : undefined;
}

/**
 * Throws `invalid-argument` for an unknown placeholder, which would otherwise be taken literally.
 */
export function checkPlaceholders({ lock = NAME }: Pick<GuardOptions, 'lock'>): void {
  const [unknown] = lock.match(/\$\{\w*\}/) ?? lock.replaceAll(NAME, '').match(/\{\w*\}/) ?? [];
  if (unknown === undefined) return;
  const text = `Unknown placeholder ${unknown} in the lock pattern "${lock}". Use {name} for the name of the resource.`;
  throw invalidArgument(text);
}

/** Whether each resource has its own lock. */
export function hasLockForEach({ lock = NAME }: Pick<GuardOptions, 'lock'>): boolean {
  return lock.includes(NAME);
}
