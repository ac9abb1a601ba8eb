/** Borrows connections through Kysely, which hides the underlying `mysql2` connections. */

import type { KyselyBridge } from '../../orms/bridge.ts';
import type { Foreign } from '../../orms/foreign.ts';
import { compile } from '../../orms/kysely.ts';
import type { Connection, Driver, StatementGate } from '../driver.ts';
import { streamError } from '../statements.ts';

export function kyselyDriver({
  pool,
  poolSize,
  tracksChanges,
  provide,
  wrap,
}: KyselyBridge): Driver {
  const adapt = (connection: Foreign): Connection => ({
    async query(text) {
      const { rows, numAffectedRows } = await connection.executeQuery(compile(text));
      return { rows, changed: Number(numAffectedRows) };
    },
    wrap: (gate, transact) => wrap(checkedConnection(connection, gate), transact),
  });
  return {
    pool,
    poolSize,
    tracksChanges,
    borrow: (use) => provide((connection) => use(adapt(connection))),
  };
}

function checkedConnection(connection: Foreign, gate: StatementGate): object {
  return {
    async executeQuery(query: Foreign, ...rest: unknown[]) {
      if (gate.isLibraryControl(query.sql)) return { rows: [] };
      return await gate.run(query.sql, () => connection.executeQuery(query, ...rest));
    },
    streamQuery() {
      throw streamError();
    },
  };
}
