/** Maps the errors of PostgreSQL to ours. Only the SQLSTATE and the severity count, never the text. */

import { type ErrorCode, errorMessage, HoldfastError } from '../../model/errors.ts';
import { sqlState } from '../../postgres/driver.ts';

/** The first match decides. All others may pass: deadlocks, lock timeouts, standbys, shutdowns, a lack of resources. */
const PERMANENT: readonly (readonly [RegExp, ErrorCode])[] = [
  [/^28/, 'unauthenticated'],
  [/^42501/, 'permission-denied'],
  [/^(3D|3F|42P01|42883|42704)/, 'not-found'],
  // A breaking step has retired the routine.
  [/^HF007/, 'unsupported'],
  [/^54/, 'request-too-large'],
  [/^(0A|2[0-3]|2D|42|P0)/, 'internal'],
];

/** `serve` commits in the middle of a statement, so any error of a request that was sent may follow a commit. */
export function toHoldfastError(cause: unknown, isSent: boolean): HoldfastError {
  const state = sqlState(cause) ?? '';
  const code = PERMANENT.find(([pattern]) => pattern.test(state))?.[1];
  // The error for a host with several addresses has only a code.
  const reason = errorMessage(cause) || (cause as { code?: string }).code;
  const text = `the database ${code ? 'refused a request' : 'cannot answer now'}: ${reason}`;
  const isRolledBack = /^(40P01|25006|HF007)$/.test(state);
  return new HoldfastError(code ?? 'unavailable', text, {
    cause,
    outcome: isSent && !isRolledBack ? 'unknown' : 'rejected',
  });
}

/** Adds the remedy if the server or the role has no connection left. */
export function explainShortage(error: HoldfastError): HoldfastError {
  const { code, message, cause } = error;
  if (sqlState(cause) !== '53300') return error;
  const advice =
    'Allow two connections for each client: raise max_connections or the CONNECTION LIMIT, or make the pools of the application smaller';
  return new HoldfastError(code, `${message}. ${advice}`, { cause, outcome: 'rejected' });
}

/** The errors that `apply_or_reject` catches. */
export function mayConcernOneOperation({ cause }: HoldfastError): boolean {
  return /^(22|23|54|P0|53100|42501)/.test(sqlState(cause) ?? '');
}

/**
 * A server that accepts no writes is left too, because a new connection may reach the new primary. So is a connection whose
 * prepared statement is gone, or refers to a procedure that a restore has replaced, which gives an internal error.
 */
export function isConnectionUsable(error: unknown): boolean {
  const { severity } = error as { readonly severity?: string };
  return (
    !/^(FATAL|PANI)/.test(severity ?? '') && !/^(08|57P|25|26|XX)/.test(sqlState(error) ?? '08')
  );
}
