/** The bridge to Kysely. */
import { closeExit } from '../context/scope.ts';
import type { Bridge } from './bridge.ts';
import { type Foreign, requireMembers } from './foreign.ts';

/** Adding a plugin makes Kysely create a separate executor, which the guard may change. */
const NO_CHANGE = {
  transformQuery: ({ node }: Foreign) => node,
  transformResult: async ({ result }: Foreign) => result,
};
/** Kysely hides its dialect, but shows how that writes a name and a parameter. */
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

/** Returns a copy of `holdfast` that uses only this connection. */
export function bindKysely(db: Foreign, connection: Foreign): Foreign {
  const own = db.withPlugin(NO_CHANGE);
  own.getExecutor().provideConnection = (use: Foreign) => use(connection);
  return own;
}

export function compile(sql: unknown): object {
  const query = { kind: 'RawNode', sqlFragments: [sql], parameters: [] };
  return { query, sql, parameters: [], queryId: { queryId: 'holdfast' } };
}
