/** Holdfast's internal keys. They're stored alongside user keys because that works on every kv. */
import { type Bytes, utf8 } from 'holdfast/internal';

/**
 * The epoch number and the token offset of etcd, as two decimal numbers with a space between them. They belong to the
 * epoch of that cluster and are never copied to another store.
 */
export const EPOCH_KEY: Bytes = utf8('.holdfast/epoch');

/** The backend ID (`kv/backend-id.ts`). A copy of the store keeps it. */
export const BACKEND_ID_KEY: Bytes = utf8('.holdfast/backend-id');

/** `\0token`: the keys that sign login tokens. */
export const TOKEN_KEYS_KEY: Bytes = utf8('\0token');

/** `\0signing-keys`: the keys that sign tokens. */
export const SIGNING_KEYS_KEY: Bytes = utf8('\0signing-keys');

/**
 * Backups leave these keys out: a client could take a backup while access control is off, and forge logins and signed
 * tokens later. A restored store makes new keys.
 */
export const PRIVATE_KEYS: readonly Bytes[] = [TOKEN_KEYS_KEY, SIGNING_KEYS_KEY];

/**
 * Whether a server keeps its own records under this key: users and roles, private keys, the owners of leases.
 * No client can access keys that start with a zero byte. The data of tenants is below `\0t/`.
 */
export function isServerKey(key: Bytes): boolean {
  return key[0] === 0 && !(key[1] === 0x74 && key[2] === 0x2f);
}
