/**
 * Runs a check before every write on a Mongoose connection by wrapping its public methods, because
 * Mongoose has no suitable hook. A plugin would miss `Model.collection` and models that are already
 * compiled. An `operation-start` listener can only throw synchronously, which leaves the document
 * marked as saved, since Mongoose only restores its changes after a rejected promise.
 */
import type { Foreign } from '../orms/foreign.ts';

/** Throws to reject a write. */
type Check = (name: string, session: unknown) => void;

/**
 * Index methods aren't included, because a model creates its indexes in whichever task happens to
 * compile it.
 */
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

/**
 * Intercepts writes to all current and future collections on this connection, and on related
 * connections from `useDb`. It's safe to call twice.
 */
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
