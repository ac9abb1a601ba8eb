/**
 * Classifies failed messages: whether they may have been applied, and whether a retry can succeed. Only the
 * SQLSTATE and the severity count, never the text of the error.
 *
 * A transaction counts as rolled back only after the errors that are listed here. All others can follow a commit: a
 * shutdown, a cancelled message, a failed sync, an answer that is too large, or a pooler that has lost its server.
 */
import { type ErrorCode, errorMessage, HoldfastError } from '../../model/errors.ts';
import { endsConnection, isPanic, NotSentError, sqlState } from './driver.ts';

export interface Fault {
  readonly code: ErrorCode;
  readonly message: string;
  /** The message may have been applied. */
  readonly mayBeApplied: boolean;
  /** The same message may succeed later. */
  readonly canRetry: boolean;
  readonly cause: unknown;
}

/**
 * Thrown by `Exchange`. Callers convert it to a HoldfastError with `report`, because they know if it was a
 * write.
 */
export class ExchangeError extends Error {
  override readonly name = 'ExchangeError';
  readonly fault: Fault;

  constructor(fault: Fault) {
    super(fault.message, { cause: fault.cause });
    this.fault = fault;
  }

  /** The error for the user of the engine. */
  report(mayBeApplied: boolean): HoldfastError {
    const { code, message, cause } = this.fault;
    return new HoldfastError(code, message, {
      outcome: mayBeApplied ? 'unknown' : 'rejected',
      cause,
    });
  }
}

/** Rolled back for a temporary reason: conflict, deadlock, lock timeout, standby, too many connections. */
const TEMPORARY = new Set(['40001', '40P01', '55P03', '25006', '53300', '53400']);

/** The classes of errors that a statement causes: its data, constraints, syntax, complexity, state or procedures. */
const OF_STATEMENT = /^(0A|2|3|42|44|54(?!000)|55|P0)/;

/** Rolled back for a permanent reason, so a retry would fail, too. */
const PERMANENT: Readonly<Record<string, readonly [ErrorCode, string]>> = {
  '53100': ['no-space', 'the database has no space left on its disk'],
  '42P01': ['not-found', 'the tables of the schema are gone'],
  '3F000': ['not-found', 'the schema is gone'],
  '3D000': ['not-found', 'the database does not exist'],
  '42883': ['not-found', 'the functions of the schema are gone'],
  '42501': ['permission-denied', 'the database user may not do this'],
};

/** Whether a part of the schema is missing, or may not be used. A dump restores the rights last. */
export function concernsSchema({ cause, mayBeApplied }: Fault): boolean {
  return !mayBeApplied && /^(42|3F|3D)/.test(sqlState(cause) ?? '');
}

/** While a dump is restored, the parts of the schema disappear and come back one by one. */
export function whileRestoring(fault: Omit<Fault, 'code' | 'canRetry'>): Fault {
  const message = `${fault.message}; is the database being restored?`;
  return { ...fault, code: 'unavailable', message, canRetry: true };
}

export function faultOf(error: unknown): Fault {
  const notSent = error instanceof NotSentError;
  const cause = notSent ? error.cause : error;
  const text = errorMessage(cause);
  // A full disk at the sync of a commit is a panic, and the recovery may find the commit.
  const state = isPanic(cause) ? undefined : sqlState(cause);
  const permanent = state === undefined ? undefined : PERMANENT[state];
  if (permanent) {
    const [code, message] = permanent;
    return { code, message: `${message}: ${text}`, mayBeApplied: false, canRetry: false, cause };
  }
  if (state?.startsWith('28')) {
    const message = `the database refused the credentials: ${text}`;
    return { code: 'unauthenticated', message, mayBeApplied: false, canRetry: false, cause };
  }
  const message = `the database cannot answer now: ${text}`;
  if (notSent || (state !== undefined && TEMPORARY.has(state))) {
    return { code: 'unavailable', message, mayBeApplied: false, canRetry: true, cause };
  }
  if (state === undefined || endsConnection(cause) || !OF_STATEMENT.test(state)) {
    return { code: 'unavailable', message, mayBeApplied: true, canRetry: true, cause };
  }
  const refused = `the database refused a request: ${text} (${state})`;
  return { code: 'internal', message: refused, mayBeApplied: false, canRetry: false, cause };
}
