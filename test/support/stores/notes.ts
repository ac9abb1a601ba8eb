/**
 * A small store of named strings, called notes. It gives tests, proofs, and benchmarks one
 * interface to every database that has a guard.
 */
import type { Holdfast, HoldfastOptions } from '../../../packages/holdfast/src/index.ts';
import type { JobCalls } from '../../../packages/holdfast/src/jobs/calls.ts';
import type { Context } from '../../../scripts/experiment.ts';

export interface Notes<Tx = unknown> {
  guard(options: HoldfastOptions): Promise<
    Pick<Holdfast<Tx>, 'withFence' | 'fence' | keyof JobCalls<Tx> | 'close'> & {
      withLock<T>(
        name: string | readonly string[],
        callback: (tx: Tx) => T | PromiseLike<T>,
        options?: object,
      ): Promise<T>;
    }
  >;
  /** Runs a transaction the way the application would, without the guard. */
  transaction<T>(callback: (tx: Tx) => Promise<T>): Promise<T>;
  /**
   * `read` and `write` return promises, except on SQLite. To write a callback that works on every
   * database, chain them with `andThen`.
   */
  read(tx: Tx, name: string): string | undefined | Promise<string | undefined>;
  write(tx: Tx, name: string, value: string): unknown;
  /** Reads all notes at one moment. */
  readAll(): Promise<Record<string, string>>;
  close(): Promise<unknown>;
}

interface RunningStore {
  readonly address: string;
  /** Crashes the server, and starts it again on the same files and port. SQLite has no server. */
  restart?(whileDown?: (directory: string) => Promise<unknown>): Promise<void>;
}

export interface Store {
  /** Makes an empty database. */
  start(context: Pick<Context, 'cleanup' | 'scratch'>): Promise<RunningStore>;
  /** Calls `onStatement` before each request to the database. */
  open(address: string, onStatement?: (text: string) => void, poolSize?: number): Promise<Notes>;
}

export function byName(rows: readonly unknown[]): Record<string, string> {
  return Object.fromEntries(
    (rows as { name: string; value: string }[]).map(({ name, value }) => [name, value]),
  );
}
