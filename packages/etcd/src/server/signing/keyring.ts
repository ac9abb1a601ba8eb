/**
 * The keys that sign tokens, and their rotation. Pure functions: time and new keys are
 * arguments.
 *
 *   signing   signs tokens, in one history only
 *   next      signs after the next rotation; published early, so that guards know it in time
 *   retired   public keys only; published until every token they signed has expired
 *
 * No key signs in a later history than the one it was made in. A restored copy of a store has a higher
 * history number, so it signs with new keys, and guards of the original store reject its tokens.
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
  readonly historyNumber: number;
  /** Wall-clock time since which `signing` signs. */
  readonly sinceMs: number;
}

export interface Moment {
  readonly wallMs: number;
  readonly historyNumber: number;
}

export type MakeKey = () => KeyPair;

/** How long a key signs before the next one replaces it. */
const ROTATE_MS = 30 * 86_400_000;
/** Largest supported difference between the wall clocks of servers that share a store. */
const CLOCKS_APART_MS_MAX = 3_600_000;
/** Beyond this number, the oldest retired keys are dropped even before they expire. */
const RETIRED_MAX = 100;

export function newKeyring({ wallMs, historyNumber }: Moment, make: MakeKey): Keyring {
  return { signing: make(), next: make(), retired: [], historyNumber, sinceMs: wallMs };
}

/** Promotes the next key to signing, and keeps only the public half of the previous one. */
export function rotateKeyring(keyring: Keyring, moment: Moment, make: MakeKey): Keyring {
  const { wallMs, historyNumber } = moment;
  const { id, public: x } = keyring.signing;
  const untilMs = wallMs + SIGNED_TOKEN_LIFE_MS_MAX + CLOCKS_APART_MS_MAX;
  return {
    // In a new history, do not promote `next`: copies of the store from the older history have that key, too.
    signing: historyNumber > keyring.historyNumber ? make() : keyring.next,
    next: make(),
    retired: [
      { id, public: x, untilMs },
      ...keyring.retired.filter((key) => key.untilMs > wallMs).slice(0, RETIRED_MAX - 1),
    ],
    historyNumber: Math.max(historyNumber, keyring.historyNumber),
    sinceMs: wallMs,
  };
}

export function isRotationDue(keyring: Keyring, { wallMs, historyNumber }: Moment): boolean {
  return historyNumber > keyring.historyNumber || wallMs - keyring.sinceMs >= ROTATE_MS;
}

/** The public keys for guards, the signing key first. */
export function publicKeys({ signing, next, retired }: Keyring, wallMs: number): PublicSigningKey[] {
  const still = retired.filter(({ untilMs }) => untilMs > wallMs);
  return [signing, next, ...still].map(({ id, public: x }) => ({ id, public: x }));
}

/** The record has the history number in its field `era`. */
type StoredKeyring = Omit<Keyring, 'historyNumber'> & { readonly era: number };

export function encodeKeyring({ historyNumber, ...keyring }: Keyring): Bytes {
  return utf8(JSON.stringify({ ...keyring, era: historyNumber } satisfies StoredKeyring));
}

/** Throws on a damaged record instead of replacing it: new keys would invalidate live tokens. */
export function decodeKeyring(stored: Bytes): Keyring {
  try {
    return check(JSON.parse(text(stored)) as StoredKeyring);
  } catch (cause) {
    throw new HoldfastError(
      'corrupt',
      'the stored signing keys are damaged; discard them to make new ones',
      { cause },
    );
  }
}

function check({ signing, next, retired, era: historyNumber, sinceMs }: StoredKeyring): Keyring {
  const isPublic = (key: PublicSigningKey): boolean =>
    isKeyId(key.id) && typeof key.public === 'string';
  const isPair = (key: KeyPair): boolean => isPublic(key) && typeof key.secret === 'string';
  const isRetired = (key: RetiredKey): boolean => isPublic(key) && Number.isFinite(key.untilMs);
  if (!isPair(signing) || !isPair(next) || !retired.every(isRetired)) {
    throw new TypeError('a key has missing or invalid fields');
  }
  if (!Number.isSafeInteger(historyNumber) || !Number.isFinite(sinceMs))
    throw new TypeError('the history number or the start time is invalid');
  return { signing, next, retired, historyNumber, sinceMs };
}
