/** Refuses replayed requests with a sliding window, as in IPsec (RFC 4303, 3.4.3). Requests may overtake each other. */
import { HoldfastError } from '../../model/errors.ts';
import { rejectGrant, type VerifiedGrant } from '../grants/verified-grant.ts';

const WINDOW = 1_024;

/** Bit `i` of the hexadecimal `bits` stands for `highest - i`. After 7, 9 and 6, it is `[9, 'd']`. */
export type UsedNumbers = readonly [highest: number, bits: string];

/** Errors: `invalid-proof`. Its outcome is unknown, because the first copy of the request may have had an effect. */
export function addNumber(
  grant: VerifiedGrant,
  number: number,
  [before, hex]: UsedNumbers = [0, '0'],
): UsedNumbers {
  const highest = Math.max(before, number);
  const bits = BigInt.asUintN(
    WINDOW,
    BigInt(`0x${hex}`) << BigInt(Math.min(highest - before, WINDOW)),
  );
  const age = BigInt(highest - number);
  if (age < WINDOW && ((bits >> age) & 1n) === 0n)
    return [highest, (bits | (1n << age)).toString(16)];
  const text = `request ${number} of this grant has come before, or ${WINDOW} later ones have overtaken it`;
  return rejectGrant(grant, new HoldfastError('invalid-proof', text, { outcome: 'unknown' }));
}
