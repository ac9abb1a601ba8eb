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
  /** For the control of `soak`: the process never releases the locks of its orders. */
  readonly forgetsToRelease?: boolean;
}

/** The bank has the notes `account/NUMBER` with a balance, `run/…` with a second, and `transfer/…` with this as JSON. */
export interface Transfer {
  readonly id: string;
  readonly source: number;
  readonly target: number;
  readonly amount: number;
}

/** What a process appends to another list in the bank. No list may have an entry twice. */
export type Entry = number | string;

export type Work = 'transfer' | 'run';

/** The process stops itself before the next write of this work. */
export interface Command {
  readonly pauseIn?: Work;
}

export type Event =
  | { readonly type: 'transfer'; readonly id: string }
  | { readonly type: 'run' | 'refused' }
  | { readonly type: 'confirmed'; readonly list: string; readonly entry: Entry }
  | { readonly type: 'heap'; readonly bytes: number }
  | { readonly type: 'log'; readonly message: string };
