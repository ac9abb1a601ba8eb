/** Maps the errors of Redis to ours. They have no number, so the first word counts. */
import { type ErrorCode, errorMessage, HoldfastError, withOutcome } from '../../model/errors.ts';
import type { Names } from './names.ts';

/** All others may pass: a replica, a server that is loading or busy, a slot that moves, a broken connection. */
const PERMANENT: readonly (readonly [RegExp, ErrorCode, string])[] = [
  [
    /^(NOAUTH|WRONGPASS|ERR (AUTH|invalid password))/,
    'unauthenticated',
    '. Check the user and the password',
  ],
  [/^NOPERM|ACL failure|user executing the script/, 'permission-denied', '. The user needs: '],
  [
    /^CROSSSLOT/,
    'invalid-argument',
    '. Remove the empty hash tag {} from the keyPrefix, or give the resources of one redlock the same hash tag',
  ],
  [/^WRONGTYPE/, 'unsupported', '. Another program uses these keys: choose another prefix'],
  [/^UNSUITABLE/, 'unsupported', ''],
  [
    /^ERR unknown command|Unknown \w* ?command|not allowed from script/,
    'unsupported',
    '. Holdfast needs this command: enable it, or keep the locks in another Redis or in PostgreSQL',
  ],
  [/^ERR (DB index|SELECT)/, 'invalid-argument', '. Check the number of the database'],
  [/^ERR .*user_script/, 'internal', ''],
];

export function toHoldfastError(
  cause: unknown,
  isSent: boolean,
  names: Pick<Names, 'rights'>,
): HoldfastError {
  const outcome = isSent ? 'unknown' : 'rejected';
  if (HoldfastError.is(cause)) return withOutcome(cause, outcome);
  // The error for a host with several addresses has only a code.
  const reply = errorMessage(cause) || String((cause as { code?: string }).code);
  const [, code, advice = ''] = PERMANENT.find(([pattern]) => pattern.test(reply)) ?? [];
  const rights = code === 'permission-denied' ? names.rights : '';
  const text = `Redis ${code ? 'refused a request' : 'cannot answer now'}: ${reply.replace(/( script: \w{40}|, with args beginning).*/, '')}${advice}${rights}`;
  // No `cause`: the errors of drivers contain the command, which may be a login.
  return new HoldfastError(code ?? 'unavailable', text, { outcome });
}
