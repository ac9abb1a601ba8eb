/**
 * The bridge to Mongoose, and the startup check for the internals that it relies on. It propagates
 * the session the same way Mongoose's own transactions do, and rejects any write from the callback
 * that doesn't use the session.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import type { Session } from '../../backend/mongodb/driver.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { CallbackHooks } from '../callback-hooks.ts';
import type { Foreign } from '../orms/foreign.ts';
import { MARKS } from './clients.ts';
import { versionError } from './errors.ts';
import { interceptWrites } from './mongoose-writes.ts';
import { lendSession } from './session.ts';

/**
 * A callback's async context. The session is only cleared on commit, so tasks left over from a
 * failed callback are still rejected.
 */
interface Context {
  readonly client: unknown;
  readonly outer: Context | undefined;
  session: Session | undefined;
}

/**
 * We need our own storage, because Mongoose's is optional and `connection.transaction` overwrites
 * it.
 */
const contexts = new AsyncLocalStorage<Context | undefined>();
/**
 * Maps each session that we've handed out to a function that throws once its transaction is over.
 */
const checks = new WeakMap<object, () => void>();

/**
 * Calls `transact` with the session and hooks for the callback. `transact` must resolve after the
 * commit.
 */
export async function lendToMongoose(
  connection: Foreign,
  { session, ensureOpen }: { readonly session: Session; readonly ensureOpen: () => void },
  transact: (lent: Session, hooks: CallbackHooks) => Promise<void>,
): Promise<void> {
  const context: Context = {
    client: connection.getClient(),
    outer: findContext(() => true),
    session,
  };
  // A document drops a session that reports it has ended, and is then saved without one. That's
  // only safe after a commit.
  const lent = lendSession(session, () => (context.session ? ensureUsable(ensureOpen) : 'ended'));
  context.session = lent;
  checks.set(lent, ensureOpen);
  await trackDocuments(connection, session, () =>
    transact(lent, { call: (callback) => runIn(connection, context, callback) }),
  );
  context.session = undefined;
}

export function runOutside<T>(connection: Foreign, callback: () => T): T {
  return runIn(connection, undefined, callback);
}

function runIn<T>(connection: Foreign, context: Context | undefined, callback: () => T): T {
  const storage = connection.base.transactionAsyncLocalStorage;
  const start = (): T => {
    const result: Foreign = callback();
    // Start a returned query here. Otherwise, it wouldn't run until it's awaited, in the caller's
    // context.
    return (result?.exec && result.then ? result.exec() : result) as T;
  };
  return contexts.run(context, () => (storage ? storage.run(context, start) : start()));
}

/** Returns the innermost matching context whose transaction hasn't committed. */
function findContext(matches: (context: Context) => boolean): Context | undefined {
  let context = contexts.getStore();
  while (context && !(context.session && matches(context))) context = context.outer;
  return context;
}

function ensureUsable(ensureOpen: () => void): void {
  try {
    ensureOpen();
  } catch (error) {
    if (!HoldfastError.is(error, 'closed')) throw error;
    throw new HoldfastError(
      'closed',
      `${error.message} To use a document from a failed callback, load it again.`,
    );
  }
}

/**
 * Marks saved documents as modified again after a rollback, or their next `save` would write
 * nothing. Only `connection.transaction` does that, so we call it with a stub session that it can't
 * retry or end.
 */
function trackDocuments(
  connection: Foreign,
  session: object,
  transact: () => Promise<void>,
): Promise<void> {
  const control = { withTransaction: (run: () => unknown) => run(), endSession: async () => {} };
  const view = new Proxy(session, {
    get: (_, key) => Reflect.get(control, key) ?? Reflect.get(session, key),
  });
  return connection.transaction.call({ base: {}, startSession: async () => view }, transact);
}

/**
 * Rejects writes from a callback that don't use its session. The check is never removed, because
 * tasks can outlive their guard.
 */
export function confineWrites(connection: Foreign): void {
  interceptWrites(connection, (name, session) => {
    const ensureOpen = checks.get(session as object);
    ensureOpen?.();
    if (ensureOpen || !findContext(({ client }) => client === connection.getClient())) return;
    throw invalidArgument(
      `${name} doesn't use the callback's session, so it would commit without being fenced. Pass that session, and don't start another transaction. If you do want an unprotected write, wrap it in holdfast.outside(fn).`,
    );
  });
}

/** Throws `unsupported` if Mongoose's internals aren't what we expect. */
export async function probeMongoose(connection: Foreign): Promise<void> {
  for (const [problem, works] of Object.entries(PROBES))
    if (!(await works(connection).catch(() => false))) throw versionError('Mongoose', problem);
}

/**
 * Each key describes the problem if its probe fails. The probes avoid compiling a model, because
 * the application's plugins would apply to it.
 */
const PROBES: Readonly<Record<string, (connection: Foreign) => Promise<boolean>>> = {
  async 'has unrecognized collection internals'(connection) {
    const context = { client: connection.getClient(), outer: undefined, session: {} as Session };
    const write = async () => await connection.collection(MARKS).deleteOne({ _id: '' });
    const rejection = await contexts.run(context, write).catch((error) => error);
    return (
      HoldfastError.is(rejection, 'invalid-argument') &&
      MARKS in connection.collections &&
      Array.isArray(connection.otherDbs)
    );
  },
  async "doesn't track the documents in a transaction"(connection) {
    const session = {};
    let isTracked = false;
    await trackDocuments(connection, session, async () => {
      isTracked = Reflect.ownKeys(session).length > 0;
    });
    return isTracked;
  },
  async "doesn't detach documents from an ended session"({ base }) {
    const [document, session] = [new base.Document({}, new base.Schema({})), { hasEnded: false }];
    document.$session(session);
    session.hasEnded = true;
    return !document.$session();
  },
  async 'keeps its current session in an unknown place'(connection) {
    const { base } = connection;
    if (!base.get('transactionAsyncLocalStorage')) return true;
    return await connection.transaction(
      async (session: unknown) => base.transactionAsyncLocalStorage.getStore().session === session,
    );
  },
};
