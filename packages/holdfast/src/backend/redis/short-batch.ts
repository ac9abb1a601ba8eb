/** The form of a batch for the short path of the script; see `lua/0-short.lua`. */
import type { Batch, Result } from '../contract.ts';

interface ShortBatch {
  /** Whether the lock requests of the batch wait for a name that is taken. */
  readonly wait: boolean;
  readonly words: readonly string[];
}

const DONE: Result = { type: 'done' };

/**
 * Encodes a batch for the short path, or returns `undefined` if it does not qualify. It may have only releases, and
 * exclusive lock requests of one name without a value. The lock requests must have distinct names and the same `waitTimeout`.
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

/** The results of a batch that took the short path: all its lock requests hold their names, with one token. */
export function toResults({ operations }: Batch, token: number): Result[] {
  return operations.map((operation) => {
    if (operation.type !== 'request') return DONE;
    const { id, names } = operation;
    return { type: 'requested', token, notices: [{ id, name: names[0]!, state: 'held' }] };
  });
}
