/** Commits a callback once per idempotency key. The key's row is inserted in the callback's transaction, and acts as its lock. */
import { invalidArgument, withOutcome } from '../model/errors.ts';
import type { IdempotencyOptions } from './calls.ts';
import { parseLimits } from './limits.ts';
import { missingRowError } from './retention.ts';
import type { IdempotencyKeyRow } from './store/schema.ts';
import { toKey } from './store/schema.ts';
import { hold, insert, put, remove } from './store/statements.ts';
import type { Tables } from './store/tables.ts';
import { decodeValue, encodePayload, encodeValue, ensureSamePayload } from './values.ts';

export const IDEMPOTENCY_OPTIONS = {
  payload: true,
  lock: true,
  fence: true,
  retryTransaction: 'boolean',
} as const;

/**
 * If the callback has no result to store, we skip a write and count the key's retention from the
 * start of the call. We only do that if the call took at most this fraction of the retention
 * period.
 */
const RETENTION_USED_MAX = 0.01;

export async function runWithIdempotencyKey<T>(
  tables: Tables,
  { id, callback }: { readonly id: string; readonly callback: (tx: never) => unknown },
  options: IdempotencyOptions,
): Promise<T> {
  const { host, namespace } = tables;
  const key = tables.keyOf(id);
  const limits = parseLimits(options, IDEMPOTENCY_OPTIONS);
  if (typeof callback !== 'function')
    throw invalidArgument('Expected withIdempotencyKey(key, (tx) => …, options).');
  const { payload_hash } = encodePayload(options.payload, id);
  const startedAtMs = tables.now();
  const row: IdempotencyKeyRow = {
    key,
    namespace,
    id,
    payload_hash,
    result: null,
    expires_at: startedAtMs + host.retentionMs,
  };
  const tag = toKey('idempotency_keys', key);
  const opening = [hold(tag), insert('idempotency_keys', [row])];
  // `closing` sets these before the commit, whose response may be lost.
  let hasCallbackReturned = false;
  let result: string | null = null;
  const closing = (value: unknown) => {
    result = encodeValue(value, `The result of "${id}"`);
    hasCallbackReturned = true;
    const isSlow = tables.now() - startedAtMs > RETENTION_USED_MAX * host.retentionMs;
    if (result === null && !isSlow) return [];
    // Use an upsert. An update would search for the row, which causes serialization conflicts with
    // transactions for other keys.
    const expires_at = tables.now() + host.retentionMs;
    return [put('idempotency_keys', { ...row, result, expires_at })];
  };
  const ensureNotExpired = () => {
    if (hasCallbackReturned && tables.hasExpired(row))
      throw missingRowError(`The idempotency key "${id}"`);
  };
  const onMismatch = async (mayHaveCommitted: boolean) => {
    // If the callback already returned, the existing row may be ours, from a commit whose response
    // was lost.
    const known = await tables.readConfirmed('idempotency_keys', key, limits).catch((error) => {
      throw hasCallbackReturned ? withOutcome(error, 'unknown') : error;
    });
    if (known && (hasCallbackReturned || !tables.hasExpired(known, startedAtMs))) {
      // Check that the row is ours, because ours may have expired and been replaced.
      const isOwn = known.result === result && known.payload_hash === payload_hash;
      if (mayHaveCommitted && !isOwn) ensureNotExpired();
      ensureSamePayload(known, row);
      result = known.result;
      return 'return';
    }
    // The row has expired or is gone, so its key may be used again.
    const expired = { key, expires_at: { atMost: startedAtMs } };
    await tables.run([remove('idempotency_keys', { where: expired })], limits);
    return 'retry';
  };
  await host.commit({
    ...options,
    ...limits,
    name: id,
    tag,
    opening,
    callback,
    closing,
    onMismatch,
    onUncertainRetry: ensureNotExpired,
  });
  return decodeValue(result);
}
