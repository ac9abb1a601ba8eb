/**
 * Implicit transactions for `Sequelize.useCLS`. Normally, an inner `sequelize.transaction()` is
 * independent of the current transaction. Inside a guarded callback, we turn it into a savepoint
 * and reject every other use of the pool.
 */
import { invalidArgument } from '../../model/errors.ts';
import type { Context } from '../context/contract.ts';
import { ensureNoExit, findTransaction, setUntilCommit } from '../context/scope.ts';
import type { Transaction } from '../transaction.ts';
import type { Foreign } from './foreign.ts';

/**
 * How many statements each Sequelize transaction has sent, including those in its savepoints.
 * Selects count too, because they can write.
 */
const statements = new WeakMap<object, number>();
/** The statements that a savepoint sends through its parent: `savepoint` and `rollback to`. */
const SAVEPOINT_STATEMENTS = 2;

export function findContext(sequelize: Foreign): Context | undefined {
  const namespace = sequelize.Sequelize._cls;
  if (!namespace) return undefined;
  return {
    run: (transaction, callback) =>
      sequelize.Sequelize._clsRun(() => {
        setUntilCommit(transaction, (tx) => namespace.set('transaction', tx));
        return callback();
      }),
    isCurrent: (tx) => namespace.get('transaction') === tx,
    isInTransaction() {
      const current = namespace.get('transaction');
      return current?.sequelize === sequelize && !current.finished;
    },
  };
}

export function closeExits(sequelize: Foreign): void {
  const { connectionManager: pool, transaction: begin } = sequelize;
  sequelize.addHook('beforePoolAcquire', () => ensureNoExit(pool));
  sequelize.addHook('beforeQuery', countStatement);
  sequelize.transaction = async function (this: unknown, ...args: Foreign[]) {
    const open = findTransaction(pool);
    if (!open || open.hasCommitted) return await begin.apply(this, args);
    const [options, callback] = typeof args[0] === 'function' ? [{}, args[0]] : args;
    // A savepoint can't have its own isolation level. A transaction that asks for one goes to the
    // pool, where it's rejected.
    const joins = options?.transaction === undefined && !options?.isolationLevel;
    const transaction = joins ? sequelize.Sequelize._cls?.get('transaction') : options.transaction;
    if (!transaction) return await begin.apply(this, args);
    open.ensureUsable();
    const sentBefore = statements.get(open.tx as object) ?? 0;
    const prepare = (inner: Foreign): Foreign => {
      keepName(inner);
      if (joins) actAsTransaction(inner, open, sentBefore);
      return inner;
    };
    const nested = { ...options, transaction };
    if (!callback) return prepare(await begin.call(this, nested));
    return await begin.call(this, nested, (inner: Foreign) => callback(prepare(inner)));
  };
}

function countStatement({ transaction }: Foreign): void {
  for (let tx = transaction; tx; tx = tx.parent) statements.set(tx, (statements.get(tx) ?? 0) + 1);
}

/**
 * Keeps savepoint names unique and fixed. Sequelize restarts their numbering at each depth and
 * renames the parent, so a rollback would undo too little.
 */
function keepName(inner: Foreign): void {
  const { name, parent } = inner;
  inner.savepoints = parent.savepoints;
  Object.defineProperty(inner, 'name', { get: () => name, set() {} });
}

/**
 * Makes a savepoint behave like the transaction that the code asked for. Its hooks wait for the
 * real commit, and if its rollback undoes anyone else's statements, the whole transaction fails.
 */
function actAsTransaction(inner: Foreign, open: Transaction, sentBefore: number): void {
  const { afterCommit, rollback, parent } = inner;
  inner.afterCommit = (hook: unknown) => afterCommit.call(inner, () => parent.afterCommit(hook));
  inner.rollback = async () => {
    await rollback.call(inner);
    const undone = statements.get(open.tx as object)! - sentBefore - SAVEPOINT_STATEMENTS;
    if (undone <= (statements.get(inner) ?? 0)) return;
    const text =
      'An inner sequelize.transaction() runs as a savepoint here, and rolling it back also undid other queries that the callback ran at the same time. Run them one after the other.';
    open.stop(invalidArgument(text), { isTentative: true });
  };
}
