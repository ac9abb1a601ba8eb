/**
 * Definitions that the `jobs`, `effects`, `billing`, and `ordering` proofs share with their
 * workers.
 */
import type { StoreName } from '#support/stores/index.ts';

/** The library's default TTL, which these proofs never override. */
export const TTL_MS = 10_000;

export interface Settings {
  readonly store: StoreName;
  readonly address: string;
  readonly provider: string;
  readonly namespace: string | undefined;
  readonly poolSize?: number | undefined;
  readonly breakpoint?: Breakpoint;
}

export interface Breakpoint {
  /** The step to pause at, written as `phase: request`. An example is `page 1: commit`. */
  readonly step: string;
  /**
   * If true, the process's clocks don't advance during the pause, so it can only learn from the
   * database that it was replaced.
   */
  readonly stopsClocks?: boolean;
}

export interface Outcome {
  readonly value?: unknown;
  readonly code?: string | undefined;
  readonly error?: string;
}

export interface Request {
  readonly number: number;
  readonly call: string;
  readonly args: readonly unknown[];
}

export type Message =
  | { readonly type: 'ready' }
  | { readonly type: 'stopped'; readonly isInTransaction: boolean }
  | { readonly type: 'committed'; readonly id: string }
  | { readonly type: 'outcome'; readonly number: number; readonly outcome: Outcome };

export function tell(message: Message): void {
  process.send!(message);
}
