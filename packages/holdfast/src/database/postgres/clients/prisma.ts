/** Runs a guarded transaction as a Prisma interactive transaction. */

import { classesOf } from '../../../postgres/driver.ts';
import type { Foreign } from '../../orms/foreign.ts';
import { transactWithPrisma } from '../../orms/prisma.ts';
import { findServerError } from '../errors.ts';
import type { Driver, ResultText, StatementGate } from '../gate.ts';
import { ensureOfficialAdapter } from './own-transaction.ts';
import { mendConnectionLeak } from './prisma-6.ts';

export async function prismaDriver(prisma: Foreign): Promise<Driver> {
  ensureOfficialAdapter(prisma);
  await mendConnectionLeak(prisma);
  const transact = async (gate: StatementGate): Promise<void> => {
    const { opening, closing } = gate.script;
    const ownTexts = new Set<unknown>();
    const running = new Set<Promise<unknown>>();
    const intercept = async (text: unknown, send: () => Promise<unknown>): Promise<unknown> => {
      const rejection = !ownTexts.has(text) && gate.checkStatement(text);
      if (rejection) throw rejection;
      const operation = send();
      running.add(operation);
      return await gate.running.add(operation.finally(() => running.delete(operation)));
    };
    const run = async (tx: Foreign): Promise<void> => {
      gate.transaction.noteConnected();
      if (gate.transaction.isAborted) return;
      const query = async (text: string) => {
        ownTexts.add(text);
        return (await tx.$queryRawUnsafe(text))[0]?.result;
      };
      try {
        let result: ResultText;
        for (const text of opening) result = (await query(text)) ?? result;
        // Wait for running operations. A nested write takes several statements, and Prisma would
        // send the remaining ones after the rollback.
        await gate
          .lend({ tx, query, result, isBusy: () => running.size > 0 })
          .finally(() => Promise.allSettled(running));
        for (const text of closing) await query(text);
      } catch (error) {
        // Prisma doesn't tell us whether its connection failed, so test it.
        const isConnected = await query('select 1').then(() => true, isAborted);
        if (!isConnected) gate.loseConnection(error);
        throw error;
      }
    };
    await transactWithPrisma(prisma, intercept, run);
  };
  // The adapter has either the `pg` pool that it was given or the settings to create its own.
  const adapter = prisma._engineConfig?.adapter;
  const { externalPool, config } = adapter ?? {};
  const reveal = config ? () => externalPool ?? config : undefined;
  // `connect` only creates an empty pool, so there's nothing to close.
  const findPg =
    config && (async () => classesOf(externalPool ?? (await adapter.connect()).underlyingDriver()));
  const pool = externalPool ?? config ?? prisma;
  return { transact, pool, poolSize: config?.max, reveal, findPg };
}

function isAborted(error: unknown): boolean {
  return findServerError(error)?.state === '25P02';
}
