/** Locks that belong to an owner, such as an order or a workflow, instead of a process. */
import { createHash } from 'node:crypto';
import type { PrefixQuery } from '../../../backend/contract.ts';
import { readPages } from '../../../backend/pages.ts';
import type { Duration } from '../../../model/duration.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../../../model/errors.ts';
import type { GrantRecord } from '../../../model/grant.ts';
import { checkName, checkText } from '../../../model/names.ts';
import { checkOptions } from '../../../model/options.ts';
import type { ClientContext } from '../../context.ts';
import { WAIT_OPTIONS, type WaitOptions, withLimits } from '../../limits.ts';
import { parseTtl, TTL_MS_MAX } from '../../session/sessions.ts';
import { acquireForOwner } from './acquire.ts';
import { OwnerCall } from './call.ts';
import {
  findExpiryError,
  type MovedHold,
  type Ownership,
  ownerOf,
  releaseHold,
  renewHold,
} from './holds.ts';

/** @beta */
export interface OwnedLockOptions extends WaitOptions {
  /**
   * Who the lock belongs to. Any process that passes the same owner can renew or release it. This
   * isn't a secret, because other clients can see it.
   */
  readonly owner: string;
  /**
   * How long the lock stays held unless you renew it. Pass `null` for a lock that never expires.
   */
  readonly ttl: Duration | null;
}

const RELEASE_OPTIONS = { ...WAIT_OPTIONS, owner: 'string' } as const;
const RENEW_OPTIONS = { ...RELEASE_OPTIONS, ttl: true } as const;
const OWNER_LENGTH_MAX = 256;

/**
 * Locks that belong to a named owner. They outlive the process that acquired them, and aren't
 * renewed in the background. They share names with `locks.withLock`, so the two exclude each other.
 * @beta
 */
export class OwnedLocks {
  readonly #context: ClientContext;

  /** @internal */
  constructor(context: ClientContext) {
    this.#context = context;
  }

  /**
   * Acquires all the locks or none, and returns a grant for each that you can pass to a guard. Pass
   * `waitTimeout: 0` to try without waiting. With `reentrant`, locks that the owner already holds
   * are renewed instead of waited for.
   *
   * Throws `not-acquired` if a lock isn't available in time, or `lock-lost` if the call is so slow
   * that a lock expires before it returns.
   */
  async acquire(
    names: string | readonly string[],
    options: OwnedLockOptions & { readonly reentrant?: boolean | undefined },
  ): Promise<GrantRecord[]> {
    checkOptions(options, { ...RENEW_OPTIONS, reentrant: 'boolean' });
    const request = {
      ...parseOwnership(options),
      names: this.#checkNames(names),
      isReentrant: options.reentrant === true,
    };
    const moved = await this.#run(options, (call) => acquireForOwner(call, request));
    return moved.map((one) => this.#toGrant(one, request.owner));
  }

  /**
   * Gives the locks a new TTL, and returns the same grants that `acquire` did. Throws `lock-lost`
   * as soon as it reaches a lock that the owner doesn't hold, or if a new TTL runs out before the
   * call returns.
   */
  async renew(
    names: string | readonly string[],
    options: OwnedLockOptions,
  ): Promise<GrantRecord[]> {
    checkOptions(options, RENEW_OPTIONS);
    const ownership = parseOwnership(options);
    const renewed = await this.#changeEach(names, options, async (name, signal) => {
      const moved = await renewHold(this.#context, name, ownership, signal);
      if (moved) return moved;
      const text = `"${ownership.owner}" doesn't hold the lock "${name}", which may have expired. Acquire it again.`;
      throw new HoldfastError('lock-lost', text);
    });
    const error = findExpiryError(this.#context, renewed);
    if (error) throw error;
    return renewed.map((one) => this.#toGrant(one, ownership.owner));
  }

  /** Releases whichever of these locks the owner holds. Returns true if it held all of them. */
  async release(
    names: string | readonly string[],
    options: Omit<OwnedLockOptions, 'ttl'>,
  ): Promise<boolean> {
    checkOptions(options, RELEASE_OPTIONS);
    const owner = checkOwner(options.owner);
    const results = await this.#changeEach(names, options, (name, signal) =>
      releaseHold(this.#context, name, owner, signal),
    );
    return !results.includes(false);
  }

  /**
   * Lists all owned locks and their owners. This reads every lock in the namespace, and the result
   * isn't a consistent snapshot.
   */
  list(options: WaitOptions = {}): Promise<{ readonly name: string; readonly owner: string }[]> {
    const { backend, requests, namespace } = this.#context;
    return withLimits(this.#context, options, async (signal) => {
      const read = (query: PrefixQuery) =>
        requests.retry((limit) => backend.queues(query, limit), signal);
      const found = [];
      for await (const queues of readPages(read, namespace)) {
        for (const { name, holders } of queues) {
          const owner = ownerOf(holders[0]);
          if (owner !== undefined) found.push({ name: name.slice(namespace.length), owner });
        }
      }
      return found;
    });
  }

  /** Calls `change` for each name, with the namespace prepended. */
  async #changeEach<T>(
    names: string | readonly string[],
    options: WaitOptions,
    change: (name: string, signal: AbortSignal) => Promise<T>,
  ): Promise<T[]> {
    const results: T[] = [];
    try {
      await this.#run(options, async (call) => {
        for (const name of this.#checkNames(names))
          results.push(await call.step((signal) => change(this.#context.namespace + name, signal)));
      });
      return results;
    } catch (error) {
      throw results.length > 0 ? withOutcome(error, 'unknown') : error;
    }
  }

  /** Makes `close({ drain })` wait for the call. */
  async #run<T>(options: WaitOptions, callback: (call: OwnerCall) => Promise<T>): Promise<T> {
    const call = new OwnerCall(this.#context, options);
    const endTask = this.#context.drain.beginTask();
    try {
      return await callback(call);
    } finally {
      endTask();
    }
  }

  #checkNames(names: string | readonly string[]): string[] {
    return [...new Set([names].flat())].map((name) => checkName(name, this.#context.namespace));
  }

  /**
   * Guards use the session ID to tell holders with equal tokens apart. An owner must count as one
   * holder across processes and renewals, so we use a hash of the owner instead.
   */
  #toGrant({ hold, session }: MovedHold, owner: string): GrantRecord {
    const { namespace } = this.#context;
    return {
      lock: hold.name,
      kind: 'lock',
      name: hold.name.slice(namespace.length),
      namespace: namespace || undefined,
      token: hold.token,
      backendId: session.backendId,
      holder: owner,
      sessionId: createHash('sha256').update(owner).digest('hex'),
      held: true,
    };
  }
}

function parseOwnership({ owner, ttl }: OwnedLockOptions): Ownership {
  if (ttl === undefined)
    throw invalidArgument(
      "ttl: expected a duration such as '5m', or null for a lock that never expires",
    );
  return { owner: checkOwner(owner), ttlMs: ttl === null ? TTL_MS_MAX : parseTtl(ttl) };
}

function checkOwner(owner: string): string {
  const { length } = checkText(owner, 'owner');
  if (length > 0 && length <= OWNER_LENGTH_MAX) return owner;
  throw invalidArgument(`owner: expected 1 to ${OWNER_LENGTH_MAX} characters`);
}
