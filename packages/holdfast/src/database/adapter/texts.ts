/** A key-value view of an adapter's table within one transaction. */
import { markKey } from '../../guard/marks/mark-text.ts';
import type { Texts } from '../dialect.ts';
import type { BuiltInAdapter, WantedMark } from './built-in.ts';

/** Each request goes through `run`, which supplies the transaction. */
export function createTexts<Tx>(
  adapter: BuiltInAdapter<Tx>,
  run: <T>(request: (tx: Tx) => Promise<T>) => Promise<T>,
): Texts {
  return {
    lock: (key) => run((tx) => adapter.lockMark(tx, key)),
    evictOlder(grants) {
      const wanted = inKeyOrder(grants.map((grant) => ({ key: markKey(grant), grant })));
      // Evict older holders without a grace period, because `withLock` would give up its leases
      // before that period was over.
      return run(async (tx) => adapter.lockMarks?.(tx, wanted, 0));
    },
    read: (key) => run((tx) => adapter.readMark(tx, key)),
    save: (key, text) => run((tx) => adapter.saveMark(tx, key, text)),
    list: (after, limit) =>
      run(async (tx) =>
        (await adapter.listMarks!(tx, after, limit)).map(({ key, mark }) => [key, mark]),
      ),
    delete: (key) =>
      run(async (tx) => {
        await adapter.lockMark(tx, key);
        await adapter.deleteMark!(tx, key);
      }),
  };
}

/** Marks are always locked in key order, so that two transactions can't deadlock on them. */
export function inKeyOrder(marks: readonly WantedMark[]): WantedMark[] {
  return marks.toSorted((a, b) => (a.key < b.key ? -1 : 1));
}
