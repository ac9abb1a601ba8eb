/** Maps PostgreSQL errors to Holdfast errors by SQLSTATE and severity, never by message text. */

import { type ErrorCode, errorMessage, HoldfastError } from '../../model/errors.ts';
import { sqlState } from '../../postgres/driver.ts';

/**
 * SQLSTATEs that aren't worth retrying. The first match wins. Everything else is transient,
 * including deadlocks, lock timeouts, read-only standbys, shutdowns, and resource shortages.
 */
const PERMANENT: readonly (readonly [RegExp, ErrorCode])[] = [
  [/^28/, 'unauthenticated'],
  [/^42501/, 'permission-denied'],
  [/^(3D|3F|42P01|42883|42704)/, 'not-found'],
  // A breaking schema migration retired the routine.
  [/^HF007/, 'unsupported'],
  [/^54/, 'request-too-large'],
  [/^(0A|2[0-3]|2D|42|P0)/, 'internal'],
];

/**
 * Converts a driver error. `serve` commits partway through its statement, so once a request is
 * sent, its outcome is unknown unless the error proves that it was rolled back.
 */
export function toHoldfastError(cause: unknown, isSent: boolean): HoldfastError {
  const state = sqlState(cause) ?? '';
  const code = PERMANENT.find(([pattern]) => pattern.test(state))?.[1];
  // If a host has several addresses, Node's connection error has a code but no message.
  const reason = errorMessage(cause) || (cause as { code?: string }).code;
  const text = `The database ${code ? 'rejected a request' : 'is unavailable'}: ${reason}`;
  const isRolledBack = /^(40P01|25006|HF007)$/.test(state);
  return new HoldfastError(code ?? 'unavailable', text, {
    cause,
    outcome: isSent && !isRolledBack ? 'unknown' : 'rejected',
  });
}

/** Appends a suggested fix if the server or role has run out of connections. */
export function explainShortage(error: HoldfastError): HoldfastError {
  const { code, message, cause } = error;
  if (sqlState(cause) !== '53300') return error;
  const advice =
    "Each Holdfast client needs two connections. Raise max_connections or the CONNECTION LIMIT, or shrink your application's pools.";
  return new HoldfastError(code, `${message}. ${advice}`, { cause, outcome: 'rejected' });
}

/** Returns whether this is an error that `apply_or_reject` can attribute to a single operation. */
export function mayConcernOneOperation({ cause }: HoldfastError): boolean {
  return /^(22|23|54|P0|53100|42501)/.test(sqlState(cause) ?? '');
}

/**
 * Returns whether to keep the connection after this error. Besides broken connections, we drop:
 * - Connections to a read-only server, because reconnecting may reach the new primary.
 * - Connections whose prepared statement is gone, or refers to a procedure that a restore replaced.
 *   PostgreSQL reports the second case as an internal error.
 */
export function isConnectionUsable(error: unknown): boolean {
  const { severity } = error as { readonly severity?: string };
  return (
    !/^(FATAL|PANI)/.test(severity ?? '') && !/^(08|57P|25|26|XX)/.test(sqlState(error) ?? '08')
  );
}
