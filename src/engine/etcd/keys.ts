/**
 * The layout of the keys of recipes.
 *
 * Locks and elections use etcd's layout, `<name>/<lease in hex>`, so that `etcdctl lock` and Go's `concurrency` package
 * wait in the same line. Read-write locks and semaphores use `<name>.holdfast/<kind>/…`. The namespace precedes the
 * name in both, so that clients of different namespaces exclude each other whenever guards see the same name. These
 * keys are deleted when their lease ends. A permanent key would block `etcdctl lock` on a parent name, so the keys of
 * all other recipes are below `.holdfast/` in the namespace. There, names are escaped, so that `a` and `a/b` never
 * share a prefix.
 */
import { allocate } from '../../base/allocate.ts';
import { type Bytes, binaryString, text, utf8 } from '../../base/bytes.ts';
import { type KeyRange, prefixRange } from '../../kv/model/range.ts';
import type { LeaseId } from '../../kv/model/transaction.ts';
import { invalidArgument } from '../../model/errors.ts';
import { NAME_LENGTH_MAX } from '../../model/seal.ts';

const RESERVED = '.holdfast/';

/** Whether keys below this name (including its namespace) can belong to other recipes. No lock has such a name. */
export function isReservedName(name: string): boolean {
  return name.includes(RESERVED);
}

/** Guards and keys use the name with its namespace, so the checks for length and reserved names include it. */
export function checkName(name: string, namespace: string): string {
  const isValid =
    typeof name === 'string' &&
    name.length > 0 &&
    namespace.length + name.length <= NAME_LENGTH_MAX &&
    name.isWellFormed() &&
    !name.includes('\0') &&
    !name.startsWith('/') &&
    !name.endsWith('/') &&
    // The keys of a lock begin with its name and a slash.
    !isReservedName(`${namespace}${name}/`);
  if (isValid) return name;
  throw invalidArgument(
    `${JSON.stringify(name)} is not a name: expected 1 to ${NAME_LENGTH_MAX} characters of well-formed text with the namespace, without a slash at either end, and without "${RESERVED}"`,
  );
}

/** Converts an argument of a caller. Callers from JavaScript may pass any type. */
export function toBytes(given: string | Bytes): Bytes {
  if (typeof given === 'string') return utf8(given);
  if (given instanceof Uint8Array) return given;
  throw invalidArgument(`expected text or bytes, got ${given}`);
}

/** The prefix of all claims on a lock or an election. */
export function linePrefix(namespace: string, name: string): Bytes {
  return utf8(`${namespace}${checkName(name, namespace)}/`);
}

/** A prefix of the claims on a read-write lock or a semaphore: `<namespace><name>.holdfast/<kind>/<rest>`. */
export function sharedLockPrefix(
  namespace: string,
  name: string,
  kind: 'read-write' | 'semaphore',
  rest = '',
): Bytes {
  return utf8(`${namespace}${name}${RESERVED}${kind}/${rest}`);
}

/** A key that belongs to one namespace: `<namespace>.holdfast/<kind>/<name>[/<rest>]`. */
export function reservedKey(namespace: string, kind: string, name: string, rest?: string): Bytes {
  const place = `${namespace}${RESERVED}${kind}/${escapeName(name)}`;
  return utf8(rest === undefined ? place : `${place}/${rest}`);
}

/**
 * The key of a note about a forced release, or the prefix of all notes for one lease. Notes are stored beside the
 * attempt keys. The holder may read and write there, while other users need an explicit permission.
 */
export function forcedReleaseKey(namespace: string, leaseHex: string, note = ''): Bytes {
  return reservedKey(namespace, 'attempt', leaseHex, `broken/${note}`);
}

/** The keys in which a session records its attempts: `<namespace>.holdfast/attempt/<lease in hex>/…`. */
export interface AttemptKeys {
  readonly lease: LeaseId;
  readonly namespace: Bytes;
  readonly range: KeyRange;
}

const ATTEMPT_KEY = /^(.*?)\.holdfast\/attempt\/([1-9a-f][0-9a-f]{0,15})\//s;
/** Long enough for any namespace. The limit is needed because a server passes keys of any length. */
const ATTEMPT_PREFIX_BYTES_MAX = 4_096;

/** Returns the attempt keys to which a key belongs. */
export function parseAttemptKey(key: Bytes): AttemptKeys | undefined {
  const match = ATTEMPT_KEY.exec(binaryString(key.subarray(0, ATTEMPT_PREFIX_BYTES_MAX)));
  if (!match) return undefined;
  const [{ length }, namespace, hex] = match;
  return {
    lease: BigInt(`0x${hex}`),
    namespace: key.subarray(0, namespace!.length),
    range: prefixRange(key.subarray(0, length)),
  };
}

function escapeName(name: string): string {
  try {
    return encodeURIComponent(name);
  } catch {
    throw invalidArgument('a name must be well-formed text');
  }
}

/** Returns the lease that the last part of a claim's key begins with, in hex: `7a3f` or `7a3f-1`. */
export function parseClaimName(name: string): LeaseId | undefined {
  const match = /^([0-9a-f]{1,16})(?:[-~][^/]*)?$/.exec(name);
  return match ? BigInt(`0x${match[1]}`) : undefined;
}

/** Returns `undefined` if the key is not a claim directly below `prefix`. */
export function leaseOfClaim(prefix: Bytes, key: Bytes): LeaseId | undefined {
  return parseClaimName(text(key.subarray(prefix.length)));
}

/** The key of a claim: the prefix of its line and the name of its attempt. */
export function claimKey(prefix: Bytes, name: string): Bytes {
  const key = allocate(prefix.length + name.length);
  key.set(prefix);
  // The name is ASCII: a lease in hex and a number.
  for (let i = 0; i < name.length; i++) key[prefix.length + i] = name.charCodeAt(i);
  return key;
}
