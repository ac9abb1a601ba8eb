/** Maps Redis errors to Holdfast errors. Redis has no numeric codes, so we match on the reply. */
import { type ErrorCode, errorMessage, HoldfastError, withOutcome } from '../../model/errors.ts';
import type { Names } from './names.ts';

/**
 * Errors that aren't worth retrying, with a suggested fix. Everything else is transient, such as
 * reaching a replica, a server that's loading or busy, a migrating slot, or a broken connection.
 */
const PERMANENT: readonly (readonly [RegExp, ErrorCode, string])[] = [
  [
    /^(NOAUTH|WRONGPASS|ERR (AUTH|invalid password))/,
    'unauthenticated',
    '. Check the username and password.',
  ],
  [
    /^NOPERM|ACL failure|user executing the script/,
    'permission-denied',
    '. The user needs these ACL rules: ',
  ],
  [
    /^CROSSSLOT/,
    'invalid-argument',
    '. Remove the empty hash tag {} from keyPrefix, or give all resources in one redlock call the same hash tag.',
  ],
  [
    /^WRONGTYPE/,
    'unsupported',
    '. Another program is using these keys. Choose a different prefix.',
  ],
  [/^UNSUITABLE/, 'unsupported', ''],
  [
    /^ERR unknown command|Unknown \w* ?command|not allowed from script/,
    'unsupported',
    '. Holdfast needs this command. Enable it, or keep your locks in another Redis server or in PostgreSQL.',
  ],
  [/^ERR (DB index|SELECT)/, 'invalid-argument', '. Check the database number.'],
  [/^ERR .*user_script/, 'internal', ''],
];

export function toHoldfastError(
  cause: unknown,
  isSent: boolean,
  names: Pick<Names, 'rights'>,
): HoldfastError {
  const outcome = isSent ? 'unknown' : 'rejected';
  if (HoldfastError.is(cause)) return withOutcome(cause, outcome);
  // If a host has several addresses, Node's connection error has a code but no message.
  const reply = errorMessage(cause) || String((cause as { code?: string }).code);
  const [, code, advice = ''] = PERMANENT.find(([pattern]) => pattern.test(reply)) ?? [];
  const rights = code === 'permission-denied' ? names.rights : '';
  const text = `Redis ${code ? 'rejected a request' : 'is unavailable'}: ${reply.replace(/( script: \w{40}|, with args beginning).*/, '')}${advice}${rights}`;
  // Don't attach `cause`. Driver errors include the failed command, which may contain a password.
  return new HoldfastError(code ?? 'unavailable', text, { outcome });
}
