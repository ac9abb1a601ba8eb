/**
 * Tracks which callback the running code belongs to, so that it can't leave an implicit transaction
 * by accident. The scope is only ever used to reject statements, never to allow them. It stays in
 * force unless the transaction commits, so tasks left over from a failed callback are still
 * rejected.
 *
 * An *exit* is a library method that would run a statement outside the transaction.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { captureContexts } from '../../base/node/async-context.ts';
import { invalidArgument } from '../../model/errors.ts';
import type { Foreign } from '../orms/foreign.ts';
import type { Transaction } from '../transaction.ts';

/**
 * Maps each owner (a pool or a library) to its current transaction, so that a callback on one
 * database doesn't affect other databases.
 */
type Scope = ReadonlyMap<object, Transaction | undefined>;

/**
 * All copies of Holdfast in a process share this storage. Otherwise, one copy would stop another
 * from borrowing connections.
 */
const STORAGE = Symbol.for('holdfast.database.scope');
const shared = globalThis as { [STORAGE]?: AsyncLocalStorage<Scope> };

/**
 * Returns the transaction whose callback started the running code. That transaction may already be
 * over.
 */
export function findTransaction(owner: object): Transaction | undefined {
  return shared[STORAGE]?.getStore()?.get(owner);
}

export function runInScope<T>(
  owner: object,
  transaction: Transaction | undefined,
  callback: () => T,
): T {
  // `AsyncLocalStorage` slows down every promise in the process, so we only create it once an
  // implicit transaction needs it.
  if (findTransaction(owner) === transaction) return callback();
  shared[STORAGE] ??= new AsyncLocalStorage();
  const storage = shared[STORAGE];
  return storage.run(new Map(storage.getStore()).set(owner, transaction), callback);
}

/**
 * Throws `invalid-argument` if the running code belongs to a callback whose transaction hasn't
 * committed.
 */
export function ensureNoExit(owner: object): void {
  const transaction = findTransaction(owner);
  if (!transaction || transaction.hasCommitted) return;
  throw invalidArgument(
    "This operation would run outside the callback's transaction, where no lock protects it. Use `tx` or the current transaction. If you do want it to run unprotected, wrap it in holdfast.outside(() => …).",
  );
}

/**
 * Patches an object's async method to call `ensureNoExit` first. Pass `isExit` to check only some
 * of the calls.
 */
export function closeExit(
  owner: object,
  target: object,
  method: string,
  isExit: (args: Foreign[]) => boolean = () => true,
): void {
  const original = Reflect.get(target, method);
  Reflect.set(target, method, async function (this: unknown, ...args: unknown[]) {
    if (isExit(args)) ensureNoExit(owner);
    // The library may batch this call with calls from other requests, and those must not inherit
    // our scope.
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
