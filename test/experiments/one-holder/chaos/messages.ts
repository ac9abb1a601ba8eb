/** Definitions that `prove chaos` and `prove soak` share with their workers. */
import type { StoreName } from '#support/stores/index.ts';

export const ACCOUNTS = 4;
export const TTL_MS = 2_000;

export interface Settings {
  readonly backendUrl: string;
  readonly store: StoreName;
  readonly bankUrl: string;
  readonly namespace: string;
  readonly releaseInBackground: boolean;
  readonly isGuarded: boolean;
  readonly guardOptions?: { readonly markRetention: number; readonly retention: number };
  /** Makes the process leak the locks on its orders, for the control in `prove soak`. */
  readonly forgetsToRelease?: boolean;
}

/**
 * A transfer, which the bank stores as JSON in a `transfer/…` row. The bank also has balances in
 * `account/NUMBER` rows, and the time of each scheduled run in a `run/…` row.
 */
export interface Transfer {
  readonly id: string;
  readonly source: number;
  readonly target: number;
  readonly amount: number;
}

/** An entry in one of the bank's other lists. No list may contain the same entry twice. */
export type Entry = number | string;

export type Activity = 'transfer' | 'run';

/** Tells a worker to pause itself just before the write in its next transfer or scheduled run. */
export interface Command {
  readonly pauseIn?: Activity;
}

export type Event =
  | { readonly type: 'transfer'; readonly id: string }
  | { readonly type: 'run' | 'refused' }
  | { readonly type: 'confirmed'; readonly list: string; readonly entry: Entry }
  | { readonly type: 'heap'; readonly bytes: number }
  | { readonly type: 'log'; readonly message: string };
