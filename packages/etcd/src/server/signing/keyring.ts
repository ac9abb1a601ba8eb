/**
 * The keys that sign fencing tokens, and the rules for rotating them. These functions are pure, so
 * callers pass in the time and any new keys.
 *
 *   signing   signs tokens, and only in one epoch
 *   next      takes over at the next rotation, and is published early so that guards already have it
 *   retired   public keys that stay published until every token they signed has expired
 *
 * A key never signs in a later epoch than the one it was created in. A restored copy of a store has
 * a higher epoch number, so it signs with new keys, and guards that trust the original store reject
 * its tokens.
 */

import { HoldfastError } from 'holdfast';
import type { PublicSigningKey } from 'holdfast/guard/signed-tokens';
import { type Bytes, isKeyId, SIGNED_TOKEN_LIFE_MS_MAX, text, utf8 } from 'holdfast/internal';

export interface KeyPair extends PublicSigningKey {
  readonly secret: string;
}

interface RetiredKey extends PublicSigningKey {
  /** Wall-clock time by which every token that the key signed has expired. */
  readonly untilMs: number;
}

export interface Keyring {
  readonly signing: KeyPair;
  readonly next: KeyPair;
  readonly retired: readonly RetiredKey[];
  readonly epochNumber: number;
  /** Wall-clock time since which `signing` signs. */
  readonly sinceMs: number;
}

export interface Moment {
  readonly wallMs: number;
  readonly epochNumber: number;
}

export type MakeKey = () => KeyPair;

/** How long a key signs before the next one replaces it. */
const ROTATE_MS = 30 * 86_400_000;
/** Largest supported difference between the wall clocks of servers that share a store. */
const CLOCKS_APART_MS_MAX = 3_600_000;
/** Beyond this number, the oldest retired keys are dropped even before they expire. */
const RETIRED_MAX = 100;

export function newKeyring({ wallMs, epochNumber }: Moment, make: MakeKey): Keyring {
  return { signing: make(), next: make(), retired: [], epochNumber, sinceMs: wallMs };
}

/** Promotes the next key to signing, and keeps only the public half of the previous one. */
export function rotateKeyring(keyring: Keyring, moment: Moment, make: MakeKey): Keyring {
  const { wallMs, epochNumber } = moment;
  const { id, public: x } = keyring.signing;
  const untilMs = wallMs + SIGNED_TOKEN_LIFE_MS_MAX + CLOCKS_APART_MS_MAX;
  return {
    // In a new epoch, do not promote `next`: copies of the store from the older epoch have that key, too.
    signing: epochNumber > keyring.epochNumber ? make() : keyring.next,
    next: make(),
    retired: [
      { id, public: x, untilMs },
      ...keyring.retired.filter((key) => key.untilMs > wallMs).slice(0, RETIRED_MAX - 1),
    ],
    epochNumber: Math.max(epochNumber, keyring.epochNumber),
    sinceMs: wallMs,
  };
}

export function isRotationDue(keyring: Keyring, { wallMs, epochNumber }: Moment): boolean {
  return epochNumber > keyring.epochNumber || wallMs - keyring.sinceMs >= ROTATE_MS;
}

/** The public keys for guards, the signing key first. */
export function publicKeys(
  { signing, next, retired }: Keyring,
  wallMs: number,
): PublicSigningKey[] {
  const still = retired.filter(({ untilMs }) => untilMs > wallMs);
  return [signing, next, ...still].map(({ id, public: x }) => ({ id, public: x }));
}

/** The record has the epoch number in its field `epoch`. */
type StoredKeyring = Omit<Keyring, 'epochNumber'> & { readonly epoch: number };

export function encodeKeyring({ epochNumber, ...keyring }: Keyring): Bytes {
  return utf8(JSON.stringify({ ...keyring, epoch: epochNumber } satisfies StoredKeyring));
}

/** Throws on a damaged record instead of replacing it: new keys would invalidate live tokens. */
export function decodeKeyring(stored: Bytes): Keyring {
  try {
    return check(JSON.parse(text(stored)) as StoredKeyring);
  } catch (cause) {
    throw new HoldfastError(
      'corrupt',
      'The stored signing keys are corrupt. Discard them to generate new ones.',
      { cause },
    );
  }
}

function check({ signing, next, retired, epoch: epochNumber, sinceMs }: StoredKeyring): Keyring {
  const isPublic = (key: PublicSigningKey): boolean =>
    isKeyId(key.id) && typeof key.public === 'string';
  const isPair = (key: KeyPair): boolean => isPublic(key) && typeof key.secret === 'string';
  const isRetired = (key: RetiredKey): boolean => isPublic(key) && Number.isFinite(key.untilMs);
  if (!isPair(signing) || !isPair(next) || !retired.every(isRetired)) {
    throw new TypeError('a key has missing or invalid fields');
  }
  if (!Number.isSafeInteger(epochNumber) || !Number.isFinite(sinceMs))
    throw new TypeError('the epoch number or the start time is invalid');
  return { signing, next, retired, epochNumber, sinceMs };
}
