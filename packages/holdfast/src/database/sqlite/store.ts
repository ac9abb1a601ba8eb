/**
 * The job tables on SQLite. Each list of statements runs in one synchronous step, in between
 * guarded transactions.
 */
import { sleep } from '../../base/clock.ts';
import { realClock } from '../../base/node/system.ts';
import type { Store } from '../../jobs/store/contract.ts';
import type { Statement } from '../../jobs/store/statements.ts';
import { errorMessage, HoldfastError } from '../../model/errors.ts';
import { adapterError } from '../adapter/connection.ts';
import { isBusy, isDuplicate, type SqliteConnection } from './connection.ts';
import { runStatement } from './job-statements.ts';
import type { OwnConnection } from './own-connection.ts';
import { nextTurn } from './pace.ts';

const WAIT_MS_MAX = 1_000;
export const POLL_MS = 15;
const RENEWAL_POLL_MS = 2;
const WRITES: readonly Statement['kind'][] = ['insert', 'put', 'update', 'delete'];

/** `join` returns the connection of an open transaction. */
export function sqliteStore(own: OwnConnection, join: (tx: unknown) => SqliteConnection): Store {
  return {
    isSynchronous: true,
    borrow(use) {
      let isWanted = true;
      return use((statements) => runWhenFree(own, statements, () => isWanted)).finally(() => {
        isWanted = false;
      });
    },
    join(tx) {
      const connection = join(tx);
      return (statement) => runStatement(connection, statement);
    },
  };
}

/**
 * Runs statements once the file is unlocked. Worker lease renewals get priority: they can use this
 * process's write gaps (see `pace.ts`), and they poll often enough to catch other processes' gaps.
 */
async function runWhenFree(
  own: OwnConnection,
  statements: readonly Statement[],
  isWanted: () => boolean,
): Promise<unknown[]> {
  const isWrite = statements.some(({ kind }) => WRITES.includes(kind));
  const isRenewal = statements.some(
    (one) => (one.kind === 'put' || one.kind === 'update') && one.table === 'workers',
  );
  const untilMs = realClock.now() + WAIT_MS_MAX;
  do {
    // A renewal can't wait for the event loop, because a handler may be about to block it.
    if (!isRenewal) await (isWrite ? own.pace.waitForTurn() : nextTurn());
    if (!isWanted()) break;
    try {
      if (!own.isInTransaction) return (isWrite ? commitAll : runAll)(own, statements);
    } catch (error) {
      if (isDuplicate(error))
        throw new HoldfastError('conflict', `sqlite: ${errorMessage(error)}`, { cause: error });
      if (!isBusy(error)) throw adapterError('sqlite', error);
    }
    await sleep(realClock, isRenewal ? RENEWAL_POLL_MS : POLL_MS);
  } while (realClock.now() < untilMs);
  throw lockedFileError();
}

export function lockedFileError(): HoldfastError {
  return new HoldfastError(
    'deadline-exceeded',
    'Timed out waiting for another connection to unlock the SQLite file.',
  );
}

function runAll(own: OwnConnection, statements: readonly Statement[]): unknown[] {
  own.setUp();
  return statements.map((statement) => runStatement(own, statement));
}

function commitAll(own: OwnConnection, statements: readonly Statement[]): unknown[] {
  return own.commit(() => runAll(own, statements));
}
