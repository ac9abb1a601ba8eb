/** What `prove jobs` and `prove effects` share with their worker processes. */
import type { StoreName } from '../../support/stores/index.ts';

export const TTL_MS = 1_000;
/** Matches a commit in a statement, and in the protocols of the three servers. */
export const COMMIT = /\bcommit(Transaction)?\b/;

/** The content of a breakpoint after which the process does not notice that it has lost its lock. */
export const UNAWARE = 'unaware';

export interface Settings {
  readonly store: StoreName;
  readonly address: string;
  readonly authority: string;
  /** A folder with a file for each step at which the next process must stop. */
  readonly breakpoints: string;
}

export interface ImportTask {
  readonly type: 'job' | 'scheduled job' | 'unfenced job';
  readonly id: string;
  readonly pages: number;
}

export interface EffectTask {
  readonly type: 'effect' | 'effect with key' | 'locked call';
  readonly id: string;
  readonly provider: string;
}

export type Task = ImportTask | EffectTask;

export interface Outcome {
  readonly value?: unknown;
  readonly code?: string | undefined;
  readonly error?: string;
  /** All steps that the process has reached during the task, as `phase: name`. */
  readonly steps: readonly string[];
}

export type Message =
  | { readonly type: 'ready' | 'stopped' | 'progress' }
  | { readonly type: 'done'; readonly outcome: Outcome };
