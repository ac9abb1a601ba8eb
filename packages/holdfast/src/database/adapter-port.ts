/** Keeps the rows of `once`, `job` and `effect` in the table of an adapter, beside the marks. */
import { HoldfastError } from '../model/errors.ts';
import type { DatabaseAdapter } from './adapter/contract.ts';
import type { Port, Texts } from './durable/port.ts';
import type { GuardedDatabase } from './guarded-database.ts';
import type { AdapterTransaction } from './transaction.ts';

export function adapterPort<Tx>(database: GuardedDatabase<Tx>): Port<Tx> {
  return async ({ grants, signal, ttlMs: idleMs }, body) => {
    ensureCanSweep(database.adapter);
    const run = (open: AdapterTransaction<Tx>) =>
      body({
        texts: createTexts(database.adapter, open),
        work: (work) => open.work(work),
        isWorkError: (error) => error === open.workError,
        onEnd: (listener) => open.onEnd(listener),
      });
    return await (grants
      ? database.enter(grants, { signal, idleMs }, run)
      : database.runWithoutGrant({ signal, idleMs }, run));
  };
}

/** Errors: `unsupported`. */
export function ensureCanSweep<Tx>({ name, listMarks, deleteMark }: DatabaseAdapter<Tx>): void {
  if (listMarks && deleteMark) return;
  const text = `once, job, effect and schedule cannot remove old rows: the adapter ${name} lacks listMarks or deleteMark`;
  throw new HoldfastError('unsupported', text);
}

function createTexts<Tx>(adapter: DatabaseAdapter<Tx>, open: AdapterTransaction<Tx>): Texts {
  return {
    lock: (key) => open.prepare((tx) => adapter.lockMark(tx, key)),
    read: (key) => open.prepare((tx) => adapter.readMark(tx, key)),
    save: (key, text) => open.prepare((tx) => adapter.saveMark(tx, key, text)),
    swap: (key, text) =>
      open.prepare(async (tx) => {
        if (adapter.swapMark) return await adapter.swapMark(tx, key, text);
        const before = await adapter.lockMark(tx, key);
        await adapter.saveMark(tx, key, text);
        return before;
      }),
    list: (after, limit) =>
      open.prepare(async (tx) =>
        (await adapter.listMarks!(tx, after, limit)).map(({ key, mark }) => [key, mark]),
      ),
    delete: (key) =>
      open.prepare(async (tx) => {
        await adapter.lockMark(tx, key);
        await adapter.deleteMark!(tx, key);
      }),
  };
}
