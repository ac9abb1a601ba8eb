/**
 * Knows which work the running code belongs to, so that it cannot leave an implicit transaction by accident. The scope
 * admits nothing. Only a commit ends it, so the leftover tasks of failed work stay refused.
 *
 * An *exit* is a method of a library that would run a statement outside the transaction.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { captureContexts } from '../../base/node/async-context.ts';
import { invalidArgument } from '../../model/errors.ts';
import type { Foreign } from '../orms/foreign.ts';
import type { Transaction } from '../transaction.ts';

/** The current transaction of each owner, which is a pool or a library. Work on one database leaves the others alone. */
type Scope = ReadonlyMap<object, Transaction | undefined>;

/** Two copies of Holdfast share the storage. Otherwise one would refuse the connections of the other. */
const STORAGE = Symbol.for('holdfast.database.scope');
const shared = globalThis as { [STORAGE]?: AsyncLocalStorage<Scope> };

/** The transaction whose work has started the running code. It may have ended. */
export function findTransaction(owner: object): Transaction | undefined {
  return shared[STORAGE]?.getStore()?.get(owner);
}

export function runInScope<T>(
  owner: object,
  transaction: Transaction | undefined,
  callback: () => T,
): T {
  // A storage slows every promise of the process, so it is used only where a transaction is implicit.
  if (findTransaction(owner) === transaction) return callback();
  shared[STORAGE] ??= new AsyncLocalStorage();
  const storage = shared[STORAGE];
  return storage.run(new Map(storage.getStore()).set(owner, transaction), callback);
}

/** Errors: `invalid-argument`, if the running code belongs to work that has not committed. */
export function ensureNoExit(owner: object): void {
  const transaction = findTransaction(owner);
  if (!transaction || transaction.hasCommitted) return;
  throw invalidArgument(
    'this would run outside the transaction of the work that has started it, where no lock protects it. Use tx or the current transaction, or leave it on purpose with holdfast.outside(() => …)',
  );
}

/** Puts `ensureNoExit` before an async method of one object, or only before the calls that `isExit` selects. */
export function closeExit(
  owner: object,
  target: object,
  method: string,
  isExit: (args: Foreign[]) => boolean = () => true,
): void {
  const original = Reflect.get(target, method);
  Reflect.set(target, method, async function (this: unknown, ...args: unknown[]) {
    if (isExit(args)) ensureNoExit(owner);
    // The library may batch this call with those of other requests, which must not inherit the scope.
    return await runInScope(owner, undefined, () => original.apply(this, args));
  });
}

/** Sets a library's current transaction, and clears it after a commit, as the library would. */
export function setUntilCommit(
  transaction: Transaction | undefined,
  set: (tx: unknown) => void,
): void {
  set(transaction?.tx);
  const resume = captureContexts();
  transaction?.onEnd(() => {
    if (transaction.hasCommitted) resume(() => set(undefined));
  });
}
