/** What the experiment `chaos` and its processes agree on. */

export const ACCOUNTS = 4;
export const TTL_MS = 2_000;

export interface Settings {
  readonly engineUrl: string;
  readonly bankUrl: string;
  readonly namespace: string;
  readonly isGuarded: boolean;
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
