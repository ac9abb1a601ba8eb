/**
 * Definitions that the `jobs`, `effects`, `billing`, and `ordering` proofs share with their
 * workers.
 */
import type { StoreName } from '#support/stores/index.ts';

/** The library's default. No process of these proofs sets it. */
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
  /** `phase: request`, such as `page 1: commit`. */
  readonly step: string;
  /** The clocks of the process stop with it, so only the database can tell it that it was replaced. */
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
