/** The contract for a resource that stores marks beside its data, and can change both in one atomic step. */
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
  /** The kind of guard, for errors, reports and metrics. */
  readonly name: string;
  /** Raises each mark atomically and durably. The work begins afterwards. `signal` aborts when the caller gives up. */
  fence(marks: readonly MarkCheck[], signal: AbortSignal): Promise<void>;
  /** Makes the object that the work gets. Each of its calls goes through `scope`. */
  createHandle(scope: ResourceScope): Handle;
  close?(): Promise<void>;
}

/** The rule for the mark of one lock. A grant of several locks has several, in the same order in every process. @beta */
export interface MarkCheck {
  /** Where to store the mark: 64 hexadecimal digits. */
  readonly key: string;
  /** The name that this lock protects: `42` for `orders/42` under `lock: 'orders/{name}'`. Undefined for all names or none. */
  readonly resource: string | undefined;
  /**
   * Takes the stored text, and returns the text to store. Throws if the grant is refused. A resource that loses a
   * compare-and-swap calls it again with the newer text.
   */
  raise(stored: string | null | undefined): string;
}

/** @beta */
export interface MarkChecks extends ReadonlyArray<MarkCheck> {
  /**
   * Picks the check of the lock that protects a name. Without the option `lock`, that lock has the same name, in the
   * namespace of `locks`. Errors: `wrong-lock`.
   */
  of(resource: string): MarkCheck;
}

/**
 * Each `step` must raise its marks and touch the data in one atomic step, even if the marks stay the same. No step
 * begins after the work has ended, the caller has aborted, or the guard was closed.
 * @beta
 */
export interface ResourceScope {
  read<T>(step: (marks: MarkChecks) => Promise<T>): Promise<T>;
  write<T>(step: (marks: MarkChecks) => Promise<T>, rule?: TokenRule): Promise<T>;
}

/** @beta */
export interface ResourceGuard<Handle> extends Guard<Handle>, Fenceable {}

/** The name of the backend is stored like a mark, under a key that no lock has. */
const BACKEND_ID_KEY = '0'.repeat(64);

/** Makes a guard of a resource. Errors: `invalid-argument`. @beta */
export function guardResource<Handle>(
  resource: Resource<Handle>,
  options: GuardOptions = {},
): ResourceGuard<Handle> {
  checkImplementation(resource, ['fence', 'createHandle']);
  checkGuardOptions(options, {});
  ensureNoPruning(options, `${resource.name} cannot list its marks`);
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

  /** A compare-and-swap may succeed and lose its answer. So the refusal of a later attempt does not prove that nothing was stored. */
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

  /** Without one pin for the whole resource, a process with the wrong backend would take every name that has no mark yet. */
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
        read: (step) => scope.read(() => step(toChecks(grants))),
        write: (step, rule) => scope.write(() => write(grants, step, rule)),
      });
    },
    async close() {
      if (closing.signal.aborted) return;
      closing.abort(new HoldfastError('closed', 'the guard has been closed'));
      await resource.close?.();
    },
  });
  return {
    ...guard,
    fence: async (grant, entry = {}) => fence(await verifier.verify(grant), entry),
  };
}
