/** A fair lock: first come, first served. Each acquire is a separate claim, so tasks of one process exclude each other too. */

import type { Claim } from '../../engine/contract.ts';
import { checkWitnesses } from '../../model/certification.ts';
import { type Duration, parseDurationStrict } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkName } from '../../model/names.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import type { TryOptions } from '../acquire.ts';
import { breakHold } from '../break-hold.ts';
import type { ClientContext } from '../context.ts';
import { Grant } from '../grant.ts';
import { WAIT_OPTIONS, type WaitOptions, withLimits } from '../limits.ts';
import { parseTtl } from '../session/sessions.ts';
import { type ExclusiveOptions, Lockable } from './lockable.ts';
import { startCooldown } from './owned/cooldown.ts';

export interface LockOptions extends ExclusiveOptions {
  /**
   * After a holder is lost without a release, the lock stays taken for this time. Use it for resources that cannot
   * check tokens. The delay does not follow a release, but it does follow a `close` of the client without a release.
   */
  readonly lockDelay?: Duration | undefined;
}

export interface QueueReport {
  /** The oldest holder. */
  readonly holder: Claim | undefined;
  /** All holders. There can be several if the name is used as a semaphore, or by readers. */
  readonly holders: readonly Claim[];
  readonly waiters: readonly Claim[];
}

export interface ForceReleaseOptions extends WaitOptions {
  /** The error of the former holder contains this text. */
  readonly reason: string;
  /** The name of the operator, which the former holder's error also shows. Default: the holder name of this client. */
  readonly by?: string | undefined;
}

const LOCK_OPTIONS: OptionNames<LockOptions> = { ttl: true, lockDelay: true, witnesses: true };
const FORCE_RELEASE_OPTIONS: OptionNames<ForceReleaseOptions> = {
  ...WAIT_OPTIONS,
  reason: 'string',
  by: 'string',
};

export class Lock extends Lockable<Grant> {
  readonly name: string;
  readonly #context: ClientContext;
  readonly #allowsCooldown: boolean;

  /** @internal */
  constructor(name: string, context: ClientContext, options: LockOptions = {}) {
    checkOptions(options, LOCK_OPTIONS);
    const delayMs = parseDurationStrict(options.lockDelay ?? 0, 'lockDelay');
    if (delayMs > 0 && options.witnesses)
      throw invalidArgument(
        'lockDelay relies on the engine, which witnesses do not trust: use one of the two',
      );
    const names = [checkName(name, context.namespace)];
    super(context, {
      kind: 'lock',
      names,
      mode: 'exclusive',
      ttl: options.ttl,
      delayMs,
      witnesses: checkWitnesses(options.witnesses),
      toGrant: (init) => new Grant(init),
    });
    this.name = name;
    this.#context = context;
    this.#allowsCooldown = delayMs === 0 && !options.witnesses;
  }

  /**
   * Limits something to at most once per `time`, such as `'1h'`. Returns true if the lock was free, and keeps it held for
   * that long, even if the process exits. The lock then belongs to the owner `cooldown` in `hf.ownedLocks`. If the call
   * throws, the lock is released. Throws `unsupported` if the lock has `lockDelay` or `witnesses`.
   * @beta
   */
  async cooldown(time: string, options: TryOptions = {}): Promise<boolean> {
    // The time must have a unit. A cooldown often lasts minutes or hours, so even a large number may be meant as
    // seconds.
    const timeMs = parseDurationStrict(time, 'cooldown', Number.POSITIVE_INFINITY);
    if (timeMs === 0) throw invalidArgument('cooldown: expected more than 0');
    if (!this.#allowsCooldown) {
      const message = `"${this.name}": call \`cooldown\` on a lock without the options \`lockDelay\` and \`witnesses\``;
      throw new HoldfastError('unsupported', message);
    }
    const ttlMs = parseTtl(`${timeMs}ms`);
    const grant = await this.tryAcquire(options);
    if (!grant) return false;
    await startCooldown(grant, ttlMs, options.signal);
    return true;
  }

  /** Returns the holders and the waiters, in order. */
  inspect(options: WaitOptions = {}): Promise<QueueReport> {
    const { reader, namespace } = this.#context;
    return withLimits(this.#context, options, async (signal) => {
      const { holders, waiters } = await reader.queue(namespace + this.name, signal);
      return { holder: holders[0], holders, waiters };
    });
  }

  /** Takes the lock from its holders, whose signals abort with `broken`. Returns false if there is none. */
  async forceRelease(options: ForceReleaseOptions): Promise<boolean> {
    if (typeof options?.reason !== 'string') {
      throw invalidArgument(
        'forceRelease({ reason }): give the reason, which the holder gets with its error',
      );
    }
    const context = this.#context;
    const { by, reason } = options;
    const release = async (signal: AbortSignal): Promise<boolean> => {
      const { name, holders } = await context.reader.queue(context.namespace + this.name, signal);
      const breaks = holders.map(({ token, generation }) =>
        breakHold(context, { name, token, generation, reason, by }, signal),
      );
      return (await Promise.all(breaks)).includes(true);
    };
    return await withLimits(context, options, release, { names: FORCE_RELEASE_OPTIONS });
  }
}
