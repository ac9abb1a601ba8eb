/**
 * Renews and releases HTTP callers' grants. Each grant has its own session, which only its caller
 * renews.
 */
import type { ClientContext } from '../../client/context.ts';
import { withLimits } from '../../client/limits.ts';
import { TRY_TIMEOUT_MS } from '../../client/session/requests.ts';
import { HoldfastError } from '../../model/errors.ts';
import { type AcquireRecord, type Handle, putRecord, readRecord, recordKey } from './records.ts';

/** The maximum drift between a caller's clock and the backend's, as a fraction. */
export const DRIFT = 0.05;
/** How long after a release we keep rejecting delayed copies of the acquire request. */
const TOMBSTONE_MS = 60_000;

/**
 * Renews the lock, and returns how long it's valid, measured from when the caller sent its request.
 * Throws `lock-lost` if it's no longer held.
 */
export async function renew(
  { backend, requests, reader, namespace }: ClientContext,
  { name, token, record }: Handle & { readonly record: AcquireRecord | undefined },
  signal: AbortSignal,
): Promise<number> {
  const lost = (): HoldfastError =>
    new HoldfastError(
      'lock-lost',
      `The lock "${name}" (fencing token ${token}) was released or lost. Stop using the resource, and acquire the lock again with a new Idempotency-Key.`,
    );
  if (record?.token !== token || record.isReleased) throw lost();
  await requests
    .retry((attempt) => backend.renew(record.sessionId, attempt), signal, { ttlMs: record.ttlMs })
    .catch((error) => {
      throw HoldfastError.is(error, 'session-lost') ? lost() : error;
    });
  // Check the lock too, because the session survives a forced release.
  const { holders } = await reader.queue(namespace + name, signal);
  if (!holders.some(({ session }) => session === record.sessionId)) throw lost();
  return Math.floor(record.ttlMs * (1 - DRIFT));
}

/** Releases the lock. Succeeds even if it was already released or lost. */
export async function release(
  context: ClientContext,
  handle: Handle,
  signal: AbortSignal,
): Promise<void> {
  const { backend, requests, sessions } = context;
  const found = await readRecord(context, handle, signal);
  if (found?.token !== handle.token) return;
  const { version, ...record } = found;
  const writeTombstone = async (limit: AbortSignal): Promise<void> => {
    const key = recordKey(context, handle);
    const changes = [putRecord(context, handle, { ...record, isReleased: true })];
    const session = await sessions.openUnrenewed(TOMBSTONE_MS, limit);
    await session.send({ type: 'write', expect: [{ key, version }], holds: [], changes }, limit);
  };
  // Ignore errors, because a full store must not prevent the release. Without a tombstone, a
  // delayed copy blocks the lock for at most one TTL.
  if (!record.isReleased)
    await withLimits(context, { waitTimeout: TRY_TIMEOUT_MS, signal }, writeTombstone).catch(
      () => {},
    );
  await requests.retry((attempt) => backend.end(record.sessionId, attempt), signal);
}
