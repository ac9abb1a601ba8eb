/** Renews and releases the grants of HTTP callers. Each is a lock request on a session that only its caller renews. */
import type { ClientContext } from '../../client/context.ts';
import { withLimits } from '../../client/limits.ts';
import { TRY_TIMEOUT_MS } from '../../client/session/requests.ts';
import { HoldfastError } from '../../model/errors.ts';
import { type AcquireRecord, type Handle, putRecord, readRecord, recordKey } from './records.ts';

/** The largest difference in speed between the clocks of a caller and the backend. */
export const DRIFT = 0.05;
/** For so long after a release, a late copy of its acquire is refused. */
const TOMBSTONE_MS = 60_000;

/** Returns for how long the caller may work, from the moment at which it sent its request. Errors: `lock-lost`. */
export async function renew(
  { backend, requests, reader, namespace }: ClientContext,
  { name, token, record }: Handle & { readonly record: AcquireRecord | undefined },
  signal: AbortSignal,
): Promise<number> {
  const lost = (): HoldfastError =>
    new HoldfastError(
      'lock-lost',
      `"${name}", token ${token}: the lock was released or lost; stop the work, and acquire with a new key`,
    );
  if (record?.token !== token || record.isReleased) throw lost();
  await requests
    .retry((attempt) => backend.renew(record.sessionId, attempt), signal, { ttlMs: record.ttlMs })
    .catch((error) => {
      throw HoldfastError.is(error, 'session-lost') ? lost() : error;
    });
  // A session outlives a forced release.
  const { holders } = await reader.queue(namespace + name, signal);
  if (!holders.some(({ session }) => session === record.sessionId)) throw lost();
  return Math.floor(record.ttlMs * (1 - DRIFT));
}

/** Also succeeds if the grant has ended. */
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
  // A full store must not keep the lock taken. Without a tombstone, a late copy blocks the lock for one TTL at worst.
  if (!record.isReleased)
    await withLimits(context, { waitTimeout: TRY_TIMEOUT_MS, signal }, writeTombstone).catch(
      () => {},
    );
  await requests.retry((attempt) => backend.end(record.sessionId, attempt), signal);
}
