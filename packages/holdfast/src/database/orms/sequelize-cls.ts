/**
 * The implicit transactions of `Sequelize.useCLS`. There, an inner `sequelize.transaction()` is independent of the
 * current one. Within work it becomes a savepoint, and all other ways to the pool are refused.
 */
import { invalidArgument } from '../../model/errors.ts';
import type { Context } from '../context/contract.ts';
import { ensureNoExit, findTransaction, setUntilCommit } from '../context/scope.ts';
import type { Transaction } from '../transaction.ts';
import type { Foreign } from './foreign.ts';

/** For each transaction of Sequelize: how many statements were sent in it, or in its savepoints. Even a select may write. */
const statements = new WeakMap<object, number>();
/** Sequelize sends the statements that set a savepoint and roll back to it in the parent. */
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
    // A savepoint cannot have an isolation level of its own, so such a transaction is refused at the pool.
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

/** Sequelize numbers savepoints anew at each depth, and renames their parents. A rollback would then undo too little. */
function keepName(inner: Foreign): void {
  const { name, parent } = inner;
  inner.savepoints = parent.savepoints;
  Object.defineProperty(inner, 'name', { get: () => name, set() {} });
}

/** Code that has asked for a transaction expects its hooks after the real commit, and a rollback of only its own writes. */
function actAsTransaction(inner: Foreign, open: Transaction, sentBefore: number): void {
  const { afterCommit, rollback, parent } = inner;
  inner.afterCommit = (hook: unknown) => afterCommit.call(inner, () => parent.afterCommit(hook));
  inner.rollback = async () => {
    await rollback.call(inner);
    const undone = statements.get(open.tx as object)! - sentBefore - SAVEPOINT_STATEMENTS;
    if (undone <= (statements.get(inner) ?? 0)) return;
    const text =
      'an inner sequelize.transaction() is a savepoint here, and its rollback has undone other statements of the work. Run them one after the other';
    open.stop(invalidArgument(text), { isTentative: true });
  };
}
