/**
 * The keys that sign sealed tokens, and their rotation. Pure functions: time and new keys are
 * arguments.
 *
 *   signing   signs tokens, in one era only
 *   next      signs after the next rotation; published early, so that guards know it in time
 *   retired   public keys only; published until every token they signed has expired
 *
 * No key signs in a later era than the one it was made in. A restored copy of a store has a higher
 * era, so it signs with new keys, and guards of the original store reject its tokens.
 */

import { HoldfastError } from 'holdfast';
import type { PublicSealKey } from 'holdfast/guard';
import { type Bytes, isKeyId, SEAL_LIFE_MS_MAX, text, utf8 } from 'holdfast/internal';

export interface KeyPair extends PublicSealKey {
  readonly secret: string;
}

interface RetiredKey extends PublicSealKey {
  /** Wall-clock time by which every token that the key signed has expired. */
  readonly untilMs: number;
}

export interface Keyring {
  readonly signing: KeyPair;
  readonly next: KeyPair;
  readonly retired: readonly RetiredKey[];
  readonly era: number;
  /** Wall-clock time since which `signing` signs. */
  readonly sinceMs: number;
}

export interface Moment {
  readonly wallMs: number;
  readonly era: number;
}

export type MakeKey = () => KeyPair;

/** How long a key signs before the next one replaces it. */
const ROTATE_MS = 30 * 86_400_000;
/** Largest supported difference between the wall clocks of servers that share a store. */
const CLOCKS_APART_MS_MAX = 3_600_000;
/** Beyond this number, the oldest retired keys are dropped even before they expire. */
const RETIRED_MAX = 100;

export function newKeyring({ wallMs, era }: Moment, make: MakeKey): Keyring {
  return { signing: make(), next: make(), retired: [], era, sinceMs: wallMs };
}

/** Promotes the next key to signing, and keeps only the public half of the previous one. */
export function rotateKeyring(keyring: Keyring, moment: Moment, make: MakeKey): Keyring {
  const { wallMs, era } = moment;
  const { id, public: x } = keyring.signing;
  const untilMs = wallMs + SEAL_LIFE_MS_MAX + CLOCKS_APART_MS_MAX;
  return {
    // In a new era, do not promote `next`: copies of the store from the older era have that key, too.
    signing: era > keyring.era ? make() : keyring.next,
    next: make(),
    retired: [
      { id, public: x, untilMs },
      ...keyring.retired.filter((key) => key.untilMs > wallMs).slice(0, RETIRED_MAX - 1),
    ],
    era: Math.max(era, keyring.era),
    sinceMs: wallMs,
  };
}

export function isRotationDue(keyring: Keyring, { wallMs, era }: Moment): boolean {
  return era > keyring.era || wallMs - keyring.sinceMs >= ROTATE_MS;
}

/** The public keys for guards, the signing key first. */
export function publicKeys({ signing, next, retired }: Keyring, wallMs: number): PublicSealKey[] {
  const still = retired.filter(({ untilMs }) => untilMs > wallMs);
  return [signing, next, ...still].map(({ id, public: x }) => ({ id, public: x }));
}

export function encodeKeyring(keyring: Keyring): Bytes {
  return utf8(JSON.stringify(keyring));
}

/** Throws on a damaged record instead of replacing it: new keys would invalidate live tokens. */
export function decodeKeyring(stored: Bytes): Keyring {
  try {
    return check(JSON.parse(text(stored)) as Keyring);
  } catch (cause) {
    throw new HoldfastError(
      'corrupt',
      'the stored seal keys are damaged; discard them to make new ones',
      { cause },
    );
  }
}

function check({ signing, next, retired, era, sinceMs }: Keyring): Keyring {
  const isPublic = (key: PublicSealKey): boolean =>
    isKeyId(key.id) && typeof key.public === 'string';
  const isPair = (key: KeyPair): boolean => isPublic(key) && typeof key.secret === 'string';
  const isRetired = (key: RetiredKey): boolean => isPublic(key) && Number.isFinite(key.untilMs);
  if (!isPair(signing) || !isPair(next) || !retired.every(isRetired)) {
    throw new TypeError('a key has missing or invalid fields');
  }
  if (!Number.isSafeInteger(era) || !Number.isFinite(sinceMs))
    throw new TypeError('the era or the start time is invalid');
  return { signing, next, retired, era, sinceMs };
}
