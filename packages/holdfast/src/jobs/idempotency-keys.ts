/** Work that commits once. Its row is its lock, and is inserted in the transaction of the work. */
import { invalidArgument, withOutcome } from '../model/errors.ts';
import type { OnceOptions } from './calls.ts';
import { parseLimits } from './limits.ts';
import type { OnceRow } from './store/schema.ts';
import { toKey } from './store/schema.ts';
import { hold, insert, put, remove } from './store/statements.ts';
import type { Tables } from './store/tables.ts';
import { decodeValue, encodeInput, encodeValue, ensureSameInput } from './values.ts';

export const ONCE_OPTIONS = { input: true, lock: true, grant: true, repeat: 'boolean' } as const;

export async function runOnce<T>(
  tables: Tables,
  { id, work }: { readonly id: string; readonly work: (tx: never) => unknown },
  options: OnceOptions,
): Promise<T> {
  const { host, namespace } = tables;
  const key = tables.keyOf(id);
  const limits = parseLimits(options, ONCE_OPTIONS);
  if (typeof work !== 'function') throw invalidArgument('expected once(id, work, options)');
  const { input_hash } = encodeInput(options.input, id);
  const row: OnceRow = {
    key,
    namespace,
    id,
    input_hash,
    result: null,
    expires_at: tables.now() + host.rememberMs,
  };
  const tag = toKey('once', key);
  const opening = [hold(tag), insert('once', [row])];
  // `closing` sets these before the commit, whose answer may be lost.
  let hasWorkReturned = false;
  let result: string | null = null;
  const closing = (value: unknown) => {
    result = encodeValue(value, `the result of "${id}"`);
    hasWorkReturned = true;
    // An update would search for the row, and so conflict with the serializable transactions of other ids.
    return result === null ? [] : [put('once', { ...row, result })];
  };
  const commit = { ...options, ...limits, name: id, tag, opening, work, closing };
  for (;;) {
    if ((await host.commit(commit)) === 'committed') return decodeValue(result);
    // If the work has returned, the known row may be its own, whose commit was not confirmed.
    const known = await tables.read('once', key, limits).catch((error) => {
      throw hasWorkReturned ? withOutcome(error, 'unknown') : error;
    });
    if (known && (hasWorkReturned || !tables.hasExpired(known))) {
      ensureSameInput(known, row);
      return decodeValue(known.result);
    }
    // The row has expired, so its id may run again.
    const expired = { key, expires_at: { atMost: tables.now() } };
    await tables.run([remove('once', { where: expired })], limits);
  }
}
