/**
 * The contract for a custom resource that stores high-water marks next to its data, and can update
 * both atomically.
 */
import { abortable } from '../../base/abort.ts';
import { abortAfter } from '../../base/clock.ts';
import type { LockClient } from '../../client/client.ts';
import { abortError, HoldfastError, withOutcome } from '../../model/errors.ts';
import type { Fenceable } from '../../model/grant.ts';
import { checkImplementation, notFencedInTime, parseWait } from '../contract.ts';
import { checkRule, type TokenRule } from '../fence.ts';
import { GrantVerifier, pickGrant } from '../grants/grant-verifier.ts';
import {
  checkGuardOptions,
  ensureNoPruning,
  ensureNotSemaphore,
  type GuardOptions,
  lockOf,
  resourceOf,
} from '../grants/guard-options.ts';
import type { LockGrant } from '../grants/verified-grant.ts';
import type { FenceOptions, Guard } from '../guard.ts';
import { createGuard } from '../handle.ts';
import { type Access, ensureComparable, fenceAccess } from '../marks/mark.ts';
import { markKey, parseMark, raiseMark } from '../marks/mark-text.ts';

/** @beta */
export interface Resource<Handle> {
  /** The kind of guard, as shown in errors, reports, and metrics. */
  readonly name: string;
  /**
   * Advances each high-water mark atomically and durably, before the callback starts. `signal`
   * aborts when the caller gives up.
   */
  fence(marks: readonly MarkCheck[], signal: AbortSignal): Promise<void>;
  /** Creates the handle that the callback receives. Every call on it must go through `scope`. */
  createHandle(scope: ResourceScope): Handle;
  close?(): Promise<void>;
}

/**
 * Checks a fencing token against one lock's high-water mark. A grant for several locks has one
 * check per lock, in the same order in every process.
 * @beta
 */
export interface MarkCheck {
  /** The key to store the mark under, as 64 hexadecimal digits. */
  readonly key: string;
  /**
   * The resource that this lock protects. With `lock: 'orders/{name}'`, it's `42` for the lock
   * `orders/42`. It's `undefined` if the lock protects every resource or doesn't match the pattern.
   */
  readonly resource: string | undefined;
  /**
   * Takes the stored mark and returns the string to store in its place. Throws if the grant is
   * rejected. If your compare-and-swap fails, call this again with the newer value.
   */
  raise(stored: string | null | undefined): string;
}

/** @beta */
export interface MarkChecks extends ReadonlyArray<MarkCheck> {
  /**
   * Returns the check for the lock that protects a resource. If the guard has no `lock` option,
   * that lock has the same name as the resource, in the `locks` client's namespace. Throws
   * `wrong-lock` if the grant doesn't include that lock.
   */
  of(resource: string): MarkCheck;
}

/**
 * Runs a handle's reads and writes. Each `step` must call `raise` on its marks and access the data
 * in one atomic operation, even if the marks don't change. No step starts after the callback
 * finishes, the caller aborts, or the guard closes.
 * @beta
 */
export interface ResourceScope {
  read<T>(step: (marks: MarkChecks) => Promise<T>): Promise<T>;
  write<T>(step: (marks: MarkChecks) => Promise<T>, rule?: TokenRule): Promise<T>;
}

/** @beta */
export interface ResourceGuard<Handle> extends Guard<Handle>, Fenceable {}

/** The backend ID is stored like a mark, under a key that no lock uses. */
const BACKEND_ID_KEY = '0'.repeat(64);

/**
 * Creates a guard for your own resource. Throws `invalid-argument` if the resource or options are
 * invalid.
 * @beta
 */
export function guardResource<Handle>(
  resource: Resource<Handle>,
  options: GuardOptions = {},
): ResourceGuard<Handle> {
  checkImplementation(resource, ['fence', 'createHandle']);
  checkGuardOptions(options, {});
  ensureNoPruning(options, `${resource.name} can't list its high-water marks`);
  ensureNotSemaphore(options, resource.name);
  const verifier = new GrantVerifier(resource.name, options);
  const closing = new AbortController();
  let pinned: string | undefined;

  const namespace = (options.locks as Partial<LockClient> | undefined)?.context?.namespace ?? '';
  const declared = { ...options, lock: options.lock ?? `${namespace}{name}` };

  function toChecks(
    grants: readonly LockGrant[],
    access?: Access,
    onRaise?: () => void,
  ): MarkChecks {
    const toCheck = (grant: LockGrant): MarkCheck => ({
      key: markKey(grant),
      resource: resourceOf(declared.lock, grant.lockName),
      raise(stored) {
        const use = { verifier, access: access ?? fenceAccess(grant) };
        const raised = raiseMark(parseMark(stored), grant, use);
        onRaise?.();
        return raised ?? stored!;
      },
    });
    const of = (name: string) => toCheck(pickGrant(grants, lockOf(declared, name)));
    return Object.assign(grants.map(toCheck), { of });
  }

  /**
   * A compare-and-swap can succeed even though its response is lost, so a rejected retry doesn't
   * prove that nothing was stored.
   */
  async function write<T>(
    grants: readonly LockGrant[],
    step: (marks: MarkChecks) => Promise<T>,
    rule?: TokenRule,
  ): Promise<T> {
    let hasRaised = false;
    const marks = toChecks(grants, checkRule(rule), () => {
      hasRaised = true;
    });
    try {
      return await step(marks);
    } catch (error) {
      throw hasRaised ? withOutcome(error, 'unknown') : error;
    }
  }

  /**
   * Pins one backend ID for the whole resource. Otherwise, a process with the wrong backend could
   * take over any name that doesn't have a mark yet.
   */
  async function pinBackendId(grant: LockGrant, signal: AbortSignal): Promise<void> {
    const { backendId } = grant;
    if (!backendId || backendId === pinned) return;
    const raise: MarkCheck['raise'] = (stored) => {
      ensureComparable({ backendId: stored ?? undefined }, grant);
      return backendId;
    };
    await resource.fence([{ key: BACKEND_ID_KEY, resource: undefined, raise }], signal);
    pinned = backendId;
  }

  async function fence(grants: readonly LockGrant[], entry: FenceOptions): Promise<void> {
    const late = notFencedInTime(resource.name);
    const { signal, unlink } = abortAfter(
      verifier.clock,
      parseWait(entry),
      late,
      entry.signal,
      closing.signal,
    );
    try {
      signal.throwIfAborted();
      await abortable(pinBackendId(grants[0]!, signal), signal);
      await abortable(resource.fence(toChecks(grants), signal), signal);
    } catch (error) {
      throw signal.aborted ? abortError(signal, 'rejected') : error;
    } finally {
      unlink();
    }
    for (const grant of grants) verifier.reportAccepted(grant);
  }

  const guard = createGuard<Handle>(options, {
    async open(presented, scope, entry) {
      const grants = await verifier.verify(presented, { lock: entry.lock, mustKnowLock: true });
      await fence(grants, entry);
      return resource.createHandle({
        read: (step) => scope.run(() => step(toChecks(grants))),
        write: (step, rule) => scope.run(() => write(grants, step, rule)),
      });
    },
    async close() {
      if (closing.signal.aborted) return;
      closing.abort(new HoldfastError('closed', 'The guard has been closed.'));
      await resource.close?.();
    },
  });
  return {
    ...guard,
    fence: async (grant, entry = {}) => fence(await verifier.verify(grant), entry),
  };
}
