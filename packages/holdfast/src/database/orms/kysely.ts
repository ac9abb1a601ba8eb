/** The bridge to Kysely. */
import { closeExit } from '../context/scope.ts';
import type { Bridge } from './bridge.ts';
import { type Foreign, requireMembers } from './foreign.ts';

/** A no-op plugin. Adding it makes Kysely create a separate executor, which we can safely patch. */
const NO_CHANGE = {
  transformQuery: ({ node }: Foreign) => node,
  transformResult: async ({ result }: Foreign) => result,
};
/** Kysely hides its dialect, so we identify it by how it compiles an identifier and a parameter. */
const DRIVERS: Readonly<Record<string, Bridge['driver']>> = {
  'select $1 as "a"': 'pg',
  'select ? as `a`': 'mysql2',
};

export function kyselyBridge(db: Foreign): Bridge {
  const sample = db.withoutPlugins().selectNoFrom((build: Foreign) => build.val(1).as('a'));
  const executor = db.getExecutor();
  return {
    driver: DRIVERS[sample.compile().sql],
    pool: executor.adapter,
    provide: (use) => executor.provideConnection(use),
    wrap: (connection, transact) => bindKysely(db, connection).transaction().execute(transact),
    checkInternals: () => requireMembers('Kysely', executor, ['adapter', 'provideConnection']),
    closeExits: () => closeExit(executor.adapter, executor, 'provideConnection'),
    sendToPool: (text) => db.executeQuery(compile(text)),
  };
}

/** Returns a copy of `db` that only uses this connection. */
export function bindKysely(db: Foreign, connection: Foreign): Foreign {
  const own = db.withPlugin(NO_CHANGE);
  own.getExecutor().provideConnection = (use: Foreign) => use(connection);
  return own;
}

export function compile(sql: unknown): object {
  const query = { kind: 'RawNode', sqlFragments: [sql], parameters: [] };
  return { query, sql, parameters: [], queryId: { queryId: 'holdfast' } };
}
