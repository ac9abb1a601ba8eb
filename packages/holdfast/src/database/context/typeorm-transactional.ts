/**
 * Implicit transactions for typeorm-transactional. This relies on internals, because the library
 * has no public way to use an existing transaction.
 */
import { EventEmitter } from 'node:events';
import { captureContexts } from '../../base/node/async-context.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { type Foreign, requireMembers } from '../orms/foreign.ts';
import type { Transaction } from '../transaction.ts';
import type { Context } from './contract.ts';
import { setUntilCommit } from './scope.ts';

const SOURCE = '@transactional/data-source';
const HOOKS = '@transactional/hook';

/**
 * `outside` leaves the callback's scope, so that rollback hooks can still write to the database.
 */
export function typeormTransactionalContext(
  library: Foreign,
  source: Foreign,
  outside: (callback: () => unknown) => unknown,
): Context {
  if (!source?.[SOURCE])
    throw invalidArgument(
      'To use typeorm-transactional as the `context`, call addTransactionalDataSource(dataSource) before createHoldfast().',
    );
  // Initializing again is safe. It keeps the application's settings and returns the existing
  // storage.
  const storage = library.initializeTransactionalContext();
  requireMembers('typeorm-transactional', storage, ['get', 'set', 'context.run']);
  const key = `${SOURCE}/${source[SOURCE]}`;
  return {
    run: (transaction, callback) =>
      runInCopy(storage, () => {
        setUntilCommit(transaction, (tx) => storage.set(key, tx));
        storage.set(HOOKS, transaction && createHooks(transaction, outside));
        return callback();
      }),
    isInTransaction: () => Boolean(storage.get(key)?.queryRunner?.isTransactionActive),
    isCurrent(tx) {
      if (source.createEntityManager().getRepository('holdfast').manager !== tx) return false;
      const hook = (): void => {};
      library.runOnTransactionCommit(hook);
      return storage.get(HOOKS).listeners('commit').includes(hook);
    },
  };
}

/**
 * Gives the callback its own copy of the store. In version 0.5, the `AUTO` storage driver shares one
 * `store` among all of a request's parallel tasks, so two Holdfast calls could end up writing in
 * each other's transactions.
 */
function runInCopy<T>(storage: Foreign, callback: () => T): T {
  if (!storage.context.getStore || !storage.store) return storage.run(callback);
  const copy = new storage.store.constructor();
  copy.storage = new Map(storage.store.storage);
  return storage.context.run(copy, callback);
}

/**
 * Emits the commit, rollback, and end hooks. As in the library itself, the hooks aren't awaited and
 * their errors don't fail the call.
 */
function createHooks(
  transaction: Transaction,
  outside: (callback: () => unknown) => unknown,
): EventEmitter {
  const hooks = new EventEmitter().setMaxListeners(0);
  const resume = captureContexts();
  transaction.onSettled((error) => {
    const isInDoubt =
      transaction.phase === 'committing' && HoldfastError.is(error) && error.outcome === 'unknown';
    const emit = (): void => {
      if (transaction.hasCommitted) hooks.emit('commit');
      else if (!isInDoubt) hooks.emit('rollback', error);
      hooks.emit('end', error);
    };
    resume(() => outside(() => setImmediate(emit)));
  });
  return hooks;
}
