/** Definitions that `prove transaction-locks` shares with its workers. */

export const TTL_MS = 2_000;
export const ISOLATIONS = ['read committed', 'repeatable read', 'serializable'] as const;

export interface Job {
  /**
   * What the job does:
   *
   * - `withLock` reads and writes in one transaction. If it has a second lock, that lock joins the
   *   same transaction.
   * - `lease` reads in one transaction, and writes in a later one.
   * - `reader` reads twice, in separate transactions.
   */
  readonly kind: 'withLock' | 'lease' | 'reader';
  readonly names: readonly [string] | readonly [string, string];
  readonly isolation: (typeof ISOLATIONS)[number];
  /**
   * If true, the job passes its grant to `withFence` as a string. That bypasses the client's own
   * check for a lost lock, so the database has to reject the write.
   */
  readonly isSerialized?: boolean;
  /**
   * What the job waits for after its first read: a delay in milliseconds, or a command to continue.
   */
  readonly delay: number | 'gate';
}

/**
 * A period during which a job held a lock. The times are comparable across processes, because they
 * share the machine's monotonic clock.
 */
export interface Hold {
  readonly name: string;
  readonly isTransactionLock: boolean;
  readonly fromMs: number;
  readonly toMs: number;
}

export type Result =
  | {
      readonly outcome: 'acknowledged';
      readonly holds: readonly Hold[];
      /** True if a reader's two reads returned different values. */
      readonly hasSeenChange?: boolean;
    }
  | { readonly outcome: 'rejected' | 'unknown'; readonly code: string; readonly message: string };

export type Command =
  | { readonly type: 'start'; readonly id: number; readonly job: Job }
  | { readonly type: 'proceed'; readonly id: number };

export type Event =
  | { readonly type: 'gate'; readonly id: number; readonly isTransactionLock: boolean }
  | { readonly type: 'done'; readonly id: number; readonly result: Result };
