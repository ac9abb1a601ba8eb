/**
 * The record of an acquire, through which any replica finds its grant. It ends with the session of the grant.
 *
 * The handle contains a hash of the idempotency key, and the key of the record contains a hash of that hash. So a
 * reader of the backend learns neither. The record is signed with the first hash, because on a server other users may write its key.
 */

import { createHash, createHmac } from 'node:crypto';
import type { Change, StoredRecord } from '../../backend/contract.ts';
import type { ClientContext } from '../../client/context.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkName, reservedKey } from '../../model/names.ts';
import type { Token } from '../../model/token.ts';

/** The same for all copies of one request. */
export interface AcquireId {
  /** Without the namespace. */
  readonly name: string;
  readonly secret: string;
}

/** A very late copy of a request gets a new grant. The token keeps the old handle from renewing or releasing that one. */
export interface Handle extends AcquireId {
  readonly token: Token;
}

export interface AcquireRecord {
  readonly token: Token;
  readonly sessionId: string;
  readonly backendId: string | undefined;
  readonly holder: string;
  /** As requested. The backend may have rounded it up. */
  readonly ttlMs: number;
  readonly isReleased?: boolean;
}

export function hash(text: string): string {
  return createHash('sha256').update(text).digest('base64url');
}

export function formatHandle({ name, token, secret }: Handle): string {
  return `${Buffer.from(name).toString('base64url')}.${token}.${secret}`;
}

/** Errors: `invalid-argument`. */
export function parseHandle(text: string, namespace: string): Handle {
  const [, name, token, secret] = /^([\w-]+)\.(\d{1,16})\.([\w-]{43})$/.exec(text) ?? [];
  if (!name || !secret) throw invalidArgument('handle: expected the handle that acquire returned');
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

/** The signature covers the key, so the value is not valid under another one. */
export function putSigned({ secret }: AcquireId, key: string, text: string): Change {
  const signature = createHmac('sha256', secret).update(`${key}\0${text}`).digest('base64url');
  return { key, value: `${signature} ${text}`, isEphemeral: true };
}

/** Returns `undefined` if the value is forged. */
export function readSigned(id: AcquireId, { key, value }: StoredRecord): string | undefined {
  const text = value.slice(value.indexOf(' ') + 1);
  // Compares hashes, so that the time reveals nothing of the signature.
  return hash(value) === hash(putSigned(id, key, text).value!) ? text : undefined;
}
