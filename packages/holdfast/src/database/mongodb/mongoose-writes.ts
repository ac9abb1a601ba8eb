/**
 * Calls a check before each write of one Mongoose connection, by wrapping its public methods. Mongoose has no hook for
 * this. A plugin misses `Model.collection` and the models that are compiled already. A listener of `operation-start` can
 * only throw, and a document then counts as saved: Mongoose restores its changes only after a rejected promise.
 */
import type { Foreign } from '../orms/foreign.ts';

/** Throws to refuse a write. */
type Check = (name: string, session: unknown) => void;

/** Indexes are left out, because a model creates them in whichever task compiles it. */
const ASYNC_WRITES = [
  'insertOne',
  'insertMany',
  'updateOne',
  'updateMany',
  'replaceOne',
  'deleteOne',
  'deleteMany',
  'findOneAndUpdate',
  'findOneAndReplace',
  'findOneAndDelete',
  'bulkWrite',
  'drop',
  'rename',
];
/** These return a builder or a cursor, which writes later. */
const DEFERRED_WRITES = ['initializeOrderedBulkOp', 'initializeUnorderedBulkOp', 'aggregate'];

const intercepted = new WeakSet<object>();

/** Covers the present and future collections of the connection, and of its relatives from `useDb`. Idempotent. */
export function interceptWrites(connection: Foreign, check: Check): Foreign {
  if (intercepted.has(connection)) return connection;
  intercepted.add(connection);
  for (const other of connection.otherDbs ?? []) interceptWrites(other, check);
  for (const collection of Object.values(connection.collections ?? {}))
    interceptCollection(collection, check);
  wrap(connection, 'useDb', (call) => interceptWrites(call(), check));
  wrap(connection, 'collection', (call) => interceptCollection(call(), check));
  wrap(connection, 'bulkWrite', async (call, [, options]) => {
    const implicit = connection.base.transactionAsyncLocalStorage?.getStore();
    check('connection.bulkWrite', { ...implicit, ...options }.session);
    return await call();
  });
  return connection;
}

function interceptCollection(collection: Foreign, check: Check): Foreign {
  if (intercepted.has(collection)) return collection;
  intercepted.add(collection);
  for (const method of [...ASYNC_WRITES, ...DEFERRED_WRITES]) {
    const write: Wrapper = (call, args) => {
      if (method !== 'aggregate' || hasOutputStage(args[0]))
        check(`${collection.name}.${method}`, args.findLast((arg) => arg?.session)?.session);
      return call();
    };
    wrap(
      collection,
      method,
      ASYNC_WRITES.includes(method) ? async (call, args) => await write(call, args) : write,
    );
  }
  return collection;
}

function hasOutputStage(pipeline: Foreign): boolean {
  const last = pipeline?.at?.(-1);
  return Boolean(last?.$out ?? last?.$merge);
}

type Wrapper = (call: () => unknown, args: readonly Foreign[]) => unknown;

function wrap(target: Foreign, method: string, wrapper: Wrapper): void {
  const original = target[method];
  if (original)
    target[method] = (...args: unknown[]) => wrapper(() => original.apply(target, args), args);
}
