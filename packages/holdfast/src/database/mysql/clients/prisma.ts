/**
 * Borrows a connection from Prisma by starting an interactive transaction. The guard rolls that
 * transaction back and runs its own on the same connection.
 */
import type { Foreign } from '../../orms/foreign.ts';
import { transactWithPrisma } from '../../orms/prisma.ts';
import type { Driver, MysqlConnection, StatementGate } from '../driver.ts';
import { ROLLBACK } from '../sql.ts';

/** A prefix that distinguishes the guard's statements from the callback's. */
const OWN = '/* holdfast */ ';

export function prismaDriver(prisma: Foreign): Driver {
  function borrow<T>(use: (connection: MysqlConnection) => Promise<T>): Promise<T> {
    let gate: StatementGate | undefined;
    const intercept = (text: string | undefined, send: () => Promise<unknown>) =>
      text?.startsWith(OWN) ? send() : gate!.run(text ?? '', send);
    return transactWithPrisma(prisma, intercept, async (tx) => {
      const query = async (text: string) =>
        text.startsWith('select')
          ? { rows: await tx.$queryRawUnsafe(OWN + text), changed: 0 }
          : { rows: [], changed: await tx.$executeRawUnsafe(OWN + text) };
      await query(ROLLBACK);
      return await use({
        query,
        wrap(given, transact) {
          gate = given;
          return transact(tx);
        },
      });
    });
  }
  return { pool: prisma._engineConfig?.adapter ?? prisma, borrow };
}
