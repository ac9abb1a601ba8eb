/**
 * The record of an acquire request, which lets any replica find its grant. The record expires with
 * the grant's session.
 *
 * The handle contains a hash of the idempotency key, and the record's key contains a hash of that
 * hash, so reading the backend doesn't reveal either the idempotency key or the handle. The record
 * is signed with the first hash, because other users of a shared backend may be able to write to its
 * key.
 */

import { createHash, createHmac } from 'node:crypto';
import type { Change, StoredRecord } from '../../backend/contract.ts';
import type { ClientContext } from '../../client/context.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkName, reservedKey } from '../../model/names.ts';
import type { Token } from '../../model/token.ts';

/** Identifies an acquire request. Retries of the request have the same ID. */
export interface AcquireId {
  /** The lock's name, without the namespace. */
  readonly name: string;
  readonly secret: string;
}

/**
 * A very delayed copy of a request gets a new grant. Including the token stops the old handle from
 * renewing or releasing the new grant.
 */
export interface Handle extends AcquireId {
  readonly token: Token;
}

export interface AcquireRecord {
  readonly token: Token;
  readonly sessionId: string;
  readonly backendId: string | undefined;
  readonly holder: string;
  /** The requested TTL. The backend may have rounded it up. */
  readonly ttlMs: number;
  readonly isReleased?: boolean;
}

export function hash(text: string): string {
  return createHash('sha256').update(text).digest('base64url');
}

export function formatHandle({ name, token, secret }: Handle): string {
  return `${Buffer.from(name).toString('base64url')}.${token}.${secret}`;
}

/** Throws `invalid-argument` if the handle is malformed. */
export function parseHandle(text: string, namespace: string): Handle {
  const [, name, token, secret] = /^([\w-]+)\.(\d{1,16})\.([\w-]{43})$/.exec(text) ?? [];
  if (!name || !secret)
    throw invalidArgument('The handle is invalid. Send the handle that acquire returned.');
  const decoded = Buffer.from(name, 'base64url').toString();
  return { name: checkName(decoded, namespace), token: Number(token), secret };
}

export function recordKey({ namespace }: ClientContext, { name, secret }: AcquireId): string {
  return namespace + reservedKey('http', name, hash(secret));
}

export async function readRecord(
  context: ClientContext,
  id: AcquireId,
  signal: AbortSignal,
): Promise<(AcquireRecord & { readonly version: Token }) | undefined> {
  const stored = await context.reader.record(recordKey(context, id), signal);
  const text = stored && readSigned(id, stored);
  return text ? { ...(JSON.parse(text) as AcquireRecord), version: stored.version } : undefined;
}

export function putRecord(context: ClientContext, id: AcquireId, record: AcquireRecord): Change {
  return putSigned(id, recordKey(context, id), JSON.stringify(record));
}

/** The signature covers the key, so the value can't be copied to another key. */
export function putSigned({ secret }: AcquireId, key: string, text: string): Change {
  const signature = createHmac('sha256', secret).update(`${key}\0${text}`).digest('base64url');
  return { key, value: `${signature} ${text}`, isEphemeral: true };
}

/** Returns `undefined` if the value is forged. */
export function readSigned(id: AcquireId, { key, value }: StoredRecord): string | undefined {
  const text = value.slice(value.indexOf(' ') + 1);
  // Compare hashes, so that timing doesn't leak the signature.
  return hash(value) === hash(putSigned(id, key, text).value!) ? text : undefined;
}
