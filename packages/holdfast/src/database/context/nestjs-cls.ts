/**
 * Implicit transactions for `@nestjs-cls/transactional`. This relies on internals, because
 * `TransactionHost` has no public way to use an existing transaction.
 */
import { type Foreign, requireMembers } from '../orms/foreign.ts';
import type { Context } from './contract.ts';
import { closeExit, runInScope, setUntilCommit } from './scope.ts';

/**
 * Every propagation mode that leaves the current transaction calls one of these methods, regardless
 * of the adapter.
 */
const EXITS = ['runWithTransaction', 'withoutTransaction'];
const closedHosts = new WeakSet<object>();

export function nestjsClsContext(host: Foreign): Context {
  requireMembers('@nestjs-cls/transactional', host, ['cls.run', 'setTxInstance', ...EXITS]);
  if (!closedHosts.has(host)) for (const method of EXITS) closeExit(host, host, method);
  closedHosts.add(host);
  return {
    run: (transaction, callback) =>
      host.cls.run({ ifNested: 'inherit' }, () => {
        setUntilCommit(transaction, (tx) => host.setTxInstance(tx));
        return runInScope(host, transaction, callback);
      }),
    isCurrent: (tx) => host.tx === tx,
    isInTransaction: () => host.isTransactionActive(),
  };
}
