/**
 * Applies a batch's operations in as few transactions as their order allows. Operations on the same
 * lock or key need separate transactions, because a transaction has only one revision and all its
 * comparisons see the state from before it ran.
 */

import { HoldfastError } from 'holdfast';
import type { Operation, Result } from 'holdfast/backend';
import { toLibraryError } from '../../kv/errors.ts';
import { planOperation } from './operations.ts';
import { isFatal, type Outcome, type Plan, TxnSize } from './sequence.ts';
import type { Session } from './session.ts';

/**
 * The most operations in a batch that may each need their own round trip. We limit them because a
 * client loses its session if a batch takes longer than the TTL.
 */
const SEPARATE_OPERATIONS_MAX = 16;

/** Returns how many of these operations fit in one batch without needing too many round trips. */
export function batchLength(operations: readonly Operation[]): number {
  const touched = new Set<string>();
  let separate = 0;
  for (const [at, operation] of operations.entries()) {
    if (operation.type === 'release') continue;
    const isLockRequest = operation.type === 'request';
    const isPlain = isLockRequest
      ? operation.wait && typeof operation.mode === 'string'
      : operation.type === 'write';
    const targets = isLockRequest ? operation.names : keysOf(operation);
    if (!isPlain || targets.some((target) => touched.has(target))) separate++;
    if (separate > SEPARATE_OPERATIONS_MAX) return at;
    for (const target of targets) touched.add(target);
  }
  return operations.length;
}

/** Collects the operations that can share one transaction. */
class Group {
  readonly plans: Plan[] = [];
  readonly size = new TxnSize();
  readonly #names = new Map<string, Operation['type']>();
  readonly #keys = new Set<string>();
  #hasTry = false;

  /**
   * Returns whether an operation can join this transaction. Two operations can only use the same
   * lock if both are releases or both are writes, because those don't affect each other.
   */
  canAdd(operation: Operation, names: readonly string[]): boolean {
    const { type } = operation;
    // A non-waiting request may need a second transaction, and releases and writes must not
    // overtake it.
    if (this.#hasTry && type !== 'request') return false;
    const isShareable = (name: string): boolean =>
      type !== 'request' && this.#names.get(name) === type;
    return (
      names.every((name) => !this.#names.has(name) || isShareable(name)) &&
      !keysOf(operation).some((key) => this.#keys.has(key))
    );
  }

  add(operation: Operation, names: readonly string[], plan: Plan): void {
    this.plans.push(plan);
    this.#hasTry ||= operation.type === 'request' && !operation.wait;
    for (const name of names) this.#names.set(name, operation.type);
    for (const key of keysOf(operation)) this.#keys.add(key);
  }
}

export async function applyBatch(
  session: Session,
  operations: readonly Operation[],
): Promise<Result[]> {
  const { capabilities } = session.store.kv;
  const results: Result[] = [];
  let group = new Group();
  const flush = async (): Promise<void> => {
    if (group.plans.length > 0) results.push(...(await commitPlans(session, group.plans)));
    group = new Group();
  };
  for (const operation of operations) {
    const names = namesOf(session, operation);
    if (!group.canAdd(operation, names)) await flush();
    const plan = planOperation(session, operation);
    if (typeof plan === 'function') {
      await flush();
      results.push(await plan().catch(toRejection));
      continue;
    }
    if (!group.size.add(plan, capabilities)) {
      await flush();
      group.size.add(plan, capabilities);
    }
    group.add(operation, names, plan);
  }
  await flush();
  return results;
}

async function commitPlans(session: Session, plans: readonly Plan[]): Promise<Result[]> {
  const results: Result[] = [];
  let outcomes: readonly Outcome[];
  try {
    outcomes = await session.sequence.commit(plans);
  } catch (error) {
    const rejection = toRejection(error);
    if (plans.length === 1) {
      plans[0]!.cancel?.();
      return [rejection];
    }
    // etcd doesn't say which operation it rejected, so retry each one separately.
    for (const plan of plans) results.push(...(await commitPlans(session, [plan])));
    return results;
  }
  for (const [at, plan] of plans.entries()) {
    const result = plan.finish(outcomes[at]!);
    results.push(result instanceof Promise ? await result.catch(toRejection) : result);
  }
  return results;
}

function toRejection(error: unknown): Result {
  if (isFatal(error)) throw error;
  const { code, message } = HoldfastError.from(toLibraryError(error));
  return { type: 'rejected', code, message };
}

function namesOf({ lockRequests }: Session, operation: Operation): readonly string[] {
  if (operation.type === 'request') return operation.names;
  if (operation.type === 'write') return operation.holds.map(({ name }) => name);
  return operation.type === 'release'
    ? lockRequests.placesOf(operation.id).map(({ name }) => name)
    : [];
}

function keysOf(operation: Operation): readonly string[] {
  return operation.type === 'write'
    ? [...operation.expect, ...operation.changes].map(({ key }) => key)
    : [];
}
