/** What the experiment `chaos` and its processes agree on. */
import type { StoreName } from '../../support/stores/index.ts';

export const ACCOUNTS = 4;
export const TTL_MS = 2_000;

export interface Settings {
  readonly engineUrl: string;
  readonly store: StoreName;
  readonly bankUrl: string;
  readonly namespace: string;
  readonly isGuarded: boolean;
}

/** The bank has the notes `account/NUMBER` with a balance, `tick/…` with a second, and `transfer/…` with this as JSON. */
export interface Transfer {
  readonly id: string;
  readonly source: number;
  readonly target: number;
  readonly amount: number;
}

export type Work = 'transfer' | 'tick';

/** The process stops itself before the next write of this work. */
export interface Command {
  readonly pauseIn?: Work;
}

export type Event =
  | { readonly type: 'transfer'; readonly id: string }
  | { readonly type: 'tick' | 'refused' }
  | { readonly type: 'log'; readonly message: string };
