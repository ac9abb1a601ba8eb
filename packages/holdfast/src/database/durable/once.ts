/** Work that commits once. Its row is its lock, and is saved in the transaction of the work. */

import type { Tick } from '../../client/schedule/tick.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import { Call } from '../call.ts';
import { sortNames } from '../leases.ts';
import type { OnceOptions } from './calls.ts';
import type { Request, Rows } from './rows.ts';
import { decodeValue, encodeValue } from './values.ts';

export const ONCE_OPTIONS = {
  wait: true,
  signal: true,
  lock: true,
  grant: true,
  repeat: 'boolean',
} as const;

interface Once<Tx> {
  readonly id: string;
  readonly work: (tx: Tx) => unknown;
}

export async function runOnce<Tx, T>(
  rows: Rows<Tx>,
  once: Once<Tx>,
  options: OnceOptions = {},
): Promise<T> {
  rows.checkId(once.id);
  checkOptions(options, ONCE_OPTIONS);
  if (typeof once.work !== 'function') throw invalidArgument('expected once(id, work, options)');
  const encode = (result: unknown) => encodeValue(result, `the result of "${once.id}"`);
  return decodeValue(await commitOnce(rows, { ...once, encode }, options));
}

/** Waits for the database until the signal of the tick aborts. The schedule keeps the result, so it can be any value. */
export async function commitTick<Tx>(
  rows: Rows<Tx>,
  tick: Tick,
  work: (tx: Tx) => unknown,
): Promise<unknown> {
  let result: unknown;
  const encode = (value: unknown): string => {
    result = value;
    return '';
  };
  await commitOnce(
    rows,
    { id: tick.id, work, encode },
    // The work of a tick loads its own objects, and another replica would repeat it too.
    { grant: tick, signal: tick.signal, wait: Infinity, repeat: true },
  );
  return result;
}

function commitOnce<Tx>(
  rows: Rows<Tx>,
  once: Once<Tx> & { encode(result: unknown): string },
  options: OnceOptions,
): Promise<string | undefined> {
  return prepareLock(
    rows,
    options,
  )((request) =>
    rows.update({ kind: 'once', id: once.id }, request, async ({ row, work, save }) => {
      return (row ?? (await save({ state: 'done', result: once.encode(await work(once.work)) })))
        .result;
    }),
  );
}

/** Checks the options `lock` and `grant`, and returns a function that runs a transaction under them. */
export function prepareLock<Tx>(
  { database }: Rows<Tx>,
  { lock, grant, wait, signal, repeat }: OnceOptions,
): <T>(transact: (request: Request) => Promise<T>) => Promise<T> {
  if (lock !== undefined && grant !== undefined) throw invalidArgument('pass either lock or grant');
  const names = lock === undefined ? undefined : sortNames(database, lock);
  return (transact) => {
    const call = new Call(database, { wait: wait === Infinity ? undefined : wait, signal });
    const enter = (grants?: Request['grants']) => transact({ grants, wait, signal, repeat, call });
    return call.run(async () => {
      if (names) return await call.withLeases(names, enter);
      if (grant === undefined) return await enter();
      return await enter(await database.verifier.verify(grant, { mustKnowLock: true }));
    });
  };
}
