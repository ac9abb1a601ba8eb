/** Exclusive locks. They're FIFO, and each acquire is a separate request, so tasks in one process exclude each other too. */

import type { LockRequest } from '../../backend/contract.ts';
import { checkWitnesses } from '../../model/certification.ts';
import { type Duration, parseDurationStrict } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkName } from '../../model/names.ts';
import type { OptionNames } from '../../model/options.ts';
import type { TryOptions } from '../acquire.ts';
import { breakHold } from '../break-hold.ts';
import type { ClientContext } from '../context.ts';
import { Grant } from '../grant.ts';
import { WAIT_OPTIONS, type WaitOptions, withLimits } from '../limits.ts';
import { parseTtl } from '../session/sessions.ts';
import { type ExclusiveOptions, Lockable } from './lockable.ts';
import { createMultiLock, type MultiGrant } from './multi-lock.ts';
import { startCooldown } from './owned/cooldown.ts';

/** The name of one lock, or a list of up to 32 locks to take together, all or nothing. */
export type LockNames = string | readonly string[];

/** A list of names gives you one grant that covers all of them. */
export type GrantFor<Names extends LockNames> = Names extends string ? Grant : MultiGrant;

/** Options that only work with a single lock name. */
export interface LockOptions extends Pick<ExclusiveOptions, 'witnesses'> {
  /**
   * Keeps the lock unavailable for this long after its holder is lost, for resources that can't check fencing tokens. There's
   * no delay after a release, but there is one if you close the client without releasing the lock.
   */
  readonly lockDelay?: Duration | undefined;
}

/** Adds `LockOptions` to a call's options if it takes a single lock. */
export type OptionsFor<Names extends LockNames, Options> = Names extends string
  ? Options & LockOptions
  : Options;

/** Who holds a lock, and who's waiting for it. */
export interface QueueReport {
  /** The oldest holder. */
  readonly holder: LockRequest | undefined;
  /** All holders. There can be several if the name is used as a semaphore, or by readers. */
  readonly holders: readonly LockRequest[];
  /** The waiters, in the order they'll get the lock. */
  readonly waiters: readonly LockRequest[];
}

export interface ForceReleaseOptions extends WaitOptions {
  /** Why you're releasing the lock. The former holder sees this in its error. */
  readonly reason: string;
  /** The operator's name, which the former holder also sees. Defaults to this client's holder name. */
  readonly by?: string | undefined;
}

const FORCE_RELEASE_OPTIONS: OptionNames<ForceReleaseOptions> = {
  ...WAIT_OPTIONS,
  reason: 'string',
  by: 'string',
};

export function createLock(
  context: ClientContext,
  names: LockNames,
  { lockDelay, witnesses }: LockOptions = {},
): Lockable<Grant> {
  if (Array.isArray(names)) {
    if (lockDelay === undefined && witnesses === undefined) return createMultiLock(context, names);
    throw invalidArgument('lockDelay and witnesses only work with a single lock name, not a list.');
  }
  const delayMs = parseDurationStrict(lockDelay ?? 0, 'lockDelay');
  if (delayMs > 0 && witnesses)
    throw invalidArgument(
      "lockDelay relies on the lock backend, which witnesses don't trust. Use one or the other.",
    );
  return new Lockable(context, {
    kind: 'lock',
    names: [checkName(names as string, context.namespace)],
    mode: 'exclusive',
    delayMs,
    witnesses: checkWitnesses(witnesses),
    toGrant: (init) => new Grant(init),
  });
}

/** Separates the options that describe the lock from the options of the call. */
export function splitLockOptions<Options extends object>(
  options: (Options & LockOptions) | undefined,
): [LockOptions, Options | undefined] {
  // If the options aren't an object, pass them through so that the call reports the error.
  if (typeof options !== 'object' || options === null) return [{}, options];
  if (!('lockDelay' in options || 'witnesses' in options)) return [{}, options];
  const { lockDelay, witnesses, ...others } = options;
  return [{ lockDelay, witnesses }, others as Options];
}

export async function cooldown(
  lock: Lockable<Grant>,
  time: string,
  options: TryOptions,
): Promise<boolean> {
  // The time needs a unit. Cooldowns often last minutes or hours, so even a large number might be meant as seconds.
  const timeMs = parseDurationStrict(time, 'cooldown', Number.POSITIVE_INFINITY);
  if (timeMs === 0) throw invalidArgument('cooldown: expected a duration greater than 0');
  const ttlMs = parseTtl(`${timeMs}ms`);
  const grant = await lock.tryAcquire(options);
  if (!grant) return false;
  await startCooldown(grant, ttlMs, options.signal);
  return true;
}

export async function inspect(
  context: ClientContext,
  name: string,
  options: WaitOptions = {},
): Promise<QueueReport> {
  const fullName = context.namespace + checkName(name, context.namespace);
  return await withLimits(context, options, async (signal) => {
    const { holders, waiters } = await context.reader.queue(fullName, signal);
    return { holder: holders[0], holders, waiters };
  });
}

export async function forceRelease(
  context: ClientContext,
  given: string,
  options: ForceReleaseOptions,
): Promise<boolean> {
  const name = context.namespace + checkName(given, context.namespace);
  if (typeof options?.reason !== 'string')
    throw invalidArgument(
      'A reason is required, because the holder sees it in its error. Call forceRelease(name, { reason }).',
    );
  const { by, reason } = options;
  const release = async (signal: AbortSignal): Promise<boolean> => {
    const { holders } = await context.reader.queue(name, signal);
    const breaks = holders.map(({ token, generation }) =>
      breakHold(context, { name, token, generation, reason, by }, signal),
    );
    return (await Promise.all(breaks)).includes(true);
  };
  return await withLimits(context, options, release, { names: FORCE_RELEASE_OPTIONS });
}
