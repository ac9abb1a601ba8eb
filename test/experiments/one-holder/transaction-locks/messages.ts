/** Definitions that `prove transaction-locks` shares with its workers. */

export const TTL_MS = 2_000;
export const ISOLATIONS = ['read committed', 'repeatable read', 'serializable'] as const;

export interface Job {
  /**
   * `withLock` reads and writes in one transaction, and a second name joins that. `lease` reads in one transaction,
   * and writes in a later one. `reader` reads in two transactions.
   */
  readonly kind: 'withLock' | 'lease' | 'reader';
  readonly names: readonly [string] | readonly [string, string];
  readonly isolation: (typeof ISOLATIONS)[number];
  /**
   * Passes a serialized grant, which can't tell that its lock was lost, so only the database can
   * reject it.
   */
  readonly showsText?: boolean;
  /**
   * What the job waits for after its first read: a delay in milliseconds, or a command to continue.
   */
  readonly delay: number | 'gate';
}

/** A time in which a job has held a name. All processes of a machine share the monotonic clock. */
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
      /** The two reads of a reader differ. */
      readonly hasSeenChange?: boolean;
    }
  | { readonly outcome: 'rejected' | 'unknown'; readonly code: string; readonly message: string };

export type Command =
  | { readonly type: 'start'; readonly id: number; readonly job: Job }
  | { readonly type: 'proceed'; readonly id: number };

export type Event =
  | { readonly type: 'gate'; readonly id: number; readonly isTransactionLock: boolean }
  | { readonly type: 'done'; readonly id: number; readonly result: Result };
