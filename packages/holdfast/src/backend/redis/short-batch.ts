/** Encodes batches for the script's fast path. See `lua/0-short.lua`. */
import type { Batch, Result } from '../contract.ts';

interface ShortBatch {
  /** Whether the batch's requests should wait if a lock is already held. */
  readonly wait: boolean;
  readonly words: readonly string[];
}

const DONE: Result = { type: 'done' };

/**
 * Encodes a batch for the fast path, or returns `undefined` if it doesn't qualify. A batch
 * qualifies if it only contains releases and exclusive requests with one name and no value. The
 * requests must also have distinct names and the same `wait` setting.
 */
export function toShortBatch(
  { session, number, operations }: Batch,
  seenToken = 0,
): ShortBatch | undefined {
  if (operations.length === 0) return undefined;
  const words = [session, `${number}`, `${seenToken}`];
  const names = operations.length > 1 ? new Set<string>() : undefined;
  let wait: boolean | undefined;
  for (const operation of operations) {
    if (operation.type === 'release') {
      words.push(`${operation.id}`, '');
      continue;
    }
    if (operation.type !== 'request' || operation.mode !== 'exclusive') return undefined;
    const name = operation.names.length === 1 && operation.names[0];
    wait ??= operation.wait;
    if (!name || names?.has(name) || operation.value !== undefined || operation.wait !== wait)
      return undefined;
    names?.add(name);
    words.push(`${operation.id}`, name);
  }
  return { wait: wait ?? true, words };
}

/** Builds the results for a fast-path batch, where every request is granted with the same token. */
export function toResults({ operations }: Batch, token: number): Result[] {
  return operations.map((operation) => {
    if (operation.type !== 'request') return DONE;
    const { id, names } = operation;
    return { type: 'requested', token, notices: [{ id, name: names[0]!, state: 'held' }] };
  });
}
