/** The context of typeorm-transactional. It has no public way to take a transaction that exists. */
import { EventEmitter } from 'node:events';
import { captureContexts } from '../../base/node/async-context.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { type Foreign, requireMembers } from '../orms/foreign.ts';
import type { Transaction } from '../transaction.ts';
import type { Context } from './contract.ts';
import { setUntilCommit } from './scope.ts';

const SOURCE = '@transactional/data-source';
const HOOKS = '@transactional/hook';

/** `outside` leaves the work, so that the hooks of a rollback can write. */
export function typeormTransactionalContext(
  library: Foreign,
  source: Foreign,
  outside: (callback: () => unknown) => unknown,
): Context {
  if (!source?.[SOURCE])
    throw invalidArgument(
      'context: call addTransactionalDataSource(dataSource) before you open the guard',
    );
  // A second call keeps the application's settings, and returns its storage.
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
 * With the driver `AUTO`, the library's `run` shares one store among the parallel tasks of a request. Two calls of the
 * guard would write in each other's transaction, so each gets a copy.
 */
function runInCopy<T>(storage: Foreign, callback: () => T): T {
  if (!storage.context.getStore) return storage.run(callback);
  const copy = new storage.store.constructor();
  copy.storage = new Map(storage.store.storage);
  return storage.context.run(copy, callback);
}

/** As in the library, the call does not await the hooks, and their errors do not fail it. */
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
