/** Reads and writes an adapter's high-water marks in a separate transaction. */
import { clampWait } from '../../guard/contract.ts';
import type { Database } from '../database.ts';
import type { Limits, Texts } from '../dialect.ts';
import { beginTimeoutError } from '../errors.ts';
import type { Request } from '../round.ts';
import { transactInternally } from '../transact.ts';
import { WAIT_MS } from '../transaction.ts';

export function runStatements<T>(
  database: Database,
  statements: (texts: Texts) => Promise<T>,
  { waitMs, signal, skipsQueue = false }: Limits & Pick<Request, 'skipsQueue'>,
): Promise<T> {
  const { clock } = database;
  return transactInternally(database, { waitMs, signal, skipsQueue }, (open) => {
    // There's no user callback here, so the timeout can cover all of the statements.
    const timeOut = (): void => {
      if (open.phase !== 'committing') open.abort(beginTimeoutError());
    };
    open.onEnd(clock.wakeAt(clock.now() + clampWait(waitMs ?? WAIT_MS), timeOut));
    open.abortOn(signal);
    return statements(open.driver.texts!);
  });
}
