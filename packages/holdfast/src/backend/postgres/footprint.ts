/**
 * Lists the lock names and record keys that a batch has to lock in the database. Existing lock
 * requests are listed by ID, and the database looks up their names.
 */
import type { LockRequestId, Operation } from '../contract.ts';

/** Matches PostgreSQL's default for `max_locks_per_transaction`. */
const REQUESTED_NAMES_MAX = 64;

interface Footprint {
  readonly names: readonly string[];
  readonly keys: readonly string[];
  readonly ids: readonly LockRequestId[];
}

export function findFootprint(operations: readonly Operation[]): Footprint {
  const names: string[] = [];
  const keys: string[] = [];
  const ids: LockRequestId[] = [];
  for (const operation of operations) {
    switch (operation.type) {
      case 'request':
        names.push(...operation.names);
        break;
      case 'release':
      case 'proclaim':
        ids.push(operation.id);
        break;
      case 'move':
      case 'break':
        names.push(operation.hold.name);
        break;
      case 'write':
        names.push(...operation.holds.map(({ name }) => name));
        keys.push(...[...operation.expect, ...operation.changes].map(({ key }) => key));
    }
  }
  return { names, keys, ids };
}

/**
 * Returns how many of the operations fit in one batch. Batches are limited because each requested
 * name uses an entry in the server's shared lock table.
 */
export function limitRequestedNames(operations: readonly Operation[]): number {
  let names = 0;
  for (const [at, operation] of operations.entries()) {
    if (operation.type === 'request') names += operation.names.length;
    if (names > REQUESTED_NAMES_MAX) return at;
  }
  return operations.length;
}
