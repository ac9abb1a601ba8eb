/** The errors of a transaction that are the same on every database. */
import { describeCause, HoldfastError } from '../model/errors.ts';

export function notBegunError(): HoldfastError {
  const text =
    'the transaction did not begin in time: is an earlier holder still inside, or is no connection free?';
  return new HoldfastError('deadline-exceeded', text);
}

export function noSlotError(): HoldfastError {
  const text =
    'timed out waiting for a connection, because other transactions are using the pool. Shorten them, or use a larger pool';
  return new HoldfastError('deadline-exceeded', text);
}

export function endedError(): HoldfastError {
  const text = 'the transaction has ended: await each of its statements before the work returns';
  return new HoldfastError('closed', text);
}

export function silentConnectionError(): HoldfastError {
  const text =
    'the connection to the database has fallen silent, and the transaction cannot commit';
  return new HoldfastError('unavailable', text);
}

export function lostCommitError(cause: unknown): HoldfastError {
  const text = `the answer to the commit was lost: ${describeCause(cause)}`;
  return new HoldfastError('unavailable', text, { outcome: 'unknown', cause });
}

/** Adds the remedy to the error of a transaction whose work may not run again. */
export function notRetriedError({ code, message, cause }: HoldfastError): HoldfastError {
  const text = `${message}. The work was rolled back, and is not repeated. If it loads all that it changes and has no other effects, pass { retryTransaction: true }`;
  return new HoldfastError(code, text, { cause });
}
