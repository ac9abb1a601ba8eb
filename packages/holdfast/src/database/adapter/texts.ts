/** A key-value view of an adapter's table within one transaction. */
import { markKey } from '../../guard/marks/mark-text.ts';
import type { Texts } from '../dialect.ts';
import type { BuiltInAdapter } from './built-in.ts';

/** Each request goes through `run`, which supplies the transaction. */
export function createTexts<Tx>(
  adapter: BuiltInAdapter<Tx>,
  run: <T>(request: (tx: Tx) => Promise<T>) => Promise<T>,
): Texts {
  return {
    lock: (key) => run((tx) => adapter.lockMark(tx, key)),
    evictOlder: (grant, graceMs) =>
      run(async (tx) => adapter.lockMarks?.(tx, [{ key: markKey(grant), grant }], graceMs)),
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
