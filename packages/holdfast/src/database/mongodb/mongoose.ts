/**
 * The bridge to Mongoose, and the probe for the internals that it needs. It passes the session on as
 * Mongoose's own transactions do, and refuses the writes of the work that lack it.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { CallbackHooks } from '../callback-hooks.ts';
import type { Foreign } from '../orms/foreign.ts';
import { MARKS, type Session } from './clients.ts';
import { versionError } from './errors.ts';
import { interceptWrites } from './mongoose-writes.ts';
import { lendSession } from './session.ts';

/** The async context of a work. Only a commit removes the session, so the leftover tasks of failed work stay refused. */
interface Context {
  readonly client: unknown;
  readonly outer: Context | undefined;
  session: Session | undefined;
}

/** Mongoose's own storage is optional, and `connection.transaction` replaces its content. */
const contexts = new AsyncLocalStorage<Context | undefined>();
/** For each session that a guard has lent, the function that throws after its transaction. */
const checks = new WeakMap<object, () => void>();

/** Calls `transact`, which resolves after the commit, with the session and the hooks for the work. */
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
  // Documents drop a session that has ended, and are then saved without one. That is right only after a commit.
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
    // A query runs only when it is awaited, which would be in the context of the caller.
    return (result?.exec && result.then ? result.exec() : result) as T;
  };
  return contexts.run(context, () => (storage ? storage.run(context, start) : start()));
}

/** Returns the innermost work that matches and has not committed. */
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
      `${error.message}. To use a document of failed work, load it again`,
    );
  }
}

/**
 * After a rollback, saved documents must count as changed again, or their next `save` writes nothing. Only
 * `connection.transaction` does that. Here it is given a session that it can neither repeat nor end.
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

/** Refuses the writes of a work that lack its session. The check stays, because tasks can outlive their guard. */
export function confineWrites(connection: Foreign): void {
  interceptWrites(connection, (name, session) => {
    const ensureOpen = checks.get(session as object);
    ensureOpen?.();
    if (ensureOpen || !findContext(({ client }) => client === connection.getClient())) return;
    throw invalidArgument(
      `${name} lacks the session of the work, and would commit without the guard. Pass that session, and begin no other transaction. To write without the guard on purpose, use holdfast.outside(fn)`,
    );
  });
}

/** Errors: `unsupported`. */
export async function probeMongoose(connection: Foreign): Promise<void> {
  for (const [problem, works] of Object.entries(PROBES))
    if (!(await works(connection).catch(() => false))) throw versionError('Mongoose', problem);
}

/** The probes compile no model, because the plugins of the application would apply to it. */
const PROBES: Readonly<Record<string, (connection: Foreign) => Promise<boolean>>> = {
  async 'has collections of an unknown shape'(connection) {
    const context = { client: connection.getClient(), outer: undefined, session: {} as Session };
    const write = async () => await connection.collection(MARKS).deleteOne({ _id: '' });
    const rejection = await contexts.run(context, write).catch((error) => error);
    return (
      HoldfastError.is(rejection, 'invalid-argument') &&
      MARKS in connection.collections &&
      Array.isArray(connection.otherDbs)
    );
  },
  async 'does not track the documents of a transaction'(connection) {
    const session = {};
    let isTracked = false;
    await trackDocuments(connection, session, async () => {
      isTracked = Reflect.ownKeys(session).length > 0;
    });
    return isTracked;
  },
  async 'does not detach documents from an ended session'({ base }) {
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
