/**
 * Limits the memory of the writes in progress, for each group of clients. A write cannot be cancelled. When its client
 * closes the connection, `ClientMemoryBudget` stops counting the write, but it still takes memory until it is durable.
 */
import type { TxnRequest } from '../../model/transaction.ts';
import { countBytes, countOperations } from '../../model/txn-contents.ts';
import { rpcError } from '../../wire/messages/status.ts';

/** Estimated memory of an operation or comparison without its key and value. */
const OPERATION_BYTES = 300;
/** Estimated memory of a call that grants or revokes a lease. */
export const LEASE_WRITE_BYTES = 4_096;

export function memoryOfTxn(request: TxnRequest): number {
  return countOperations(request) * OPERATION_BYTES + countBytes(request);
}

export class WriteMemory {
  readonly #bytesMax: number;
  /** By the name of the group. */
  readonly #held = new Map<string, number>();

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /** Runs a write, or refuses it if the group's writes would then take too much memory. */
  run<T>(group: string, bytes: number, write: () => Promise<T>): Promise<T> {
    const held = (): number => (this.#held.get(group) ?? 0) + bytes;
    if (held() > this.#bytesMax) return Promise.reject(rpcError('tooManyRequests'));
    // Start the write before counting it, because `write` may throw.
    const result = write();
    this.#held.set(group, held());
    const release = (): void => {
      const left = this.#held.get(group)! - bytes;
      if (left > 0) this.#held.set(group, left);
      else this.#held.delete(group);
    };
    result.then(release, release);
    return result;
  }
}
