/** Texts under names, in any database that has a guard. Tests, experiments and benchmarks use all databases through it. */
import type {
  DatabaseGuard,
  DatabaseGuardOptions,
  DurableCalls,
} from '../../../packages/holdfast/src/guard/index.ts';
import type { Context } from '../../../scripts/experiment.ts';

export interface Notes<Tx = unknown> {
  guard(options: DatabaseGuardOptions): Promise<
    Pick<DatabaseGuard<Tx>, 'enter' | 'fence' | keyof DurableCalls<Tx> | 'close'> & {
      withLock<T>(
        name: string | readonly string[],
        work: (tx: Tx) => T | PromiseLike<T>,
        options?: object,
      ): Promise<T>;
    }
  >;
  /** A transaction of the application, without the guard. */
  transaction<T>(work: (tx: Tx) => Promise<T>): Promise<T>;
  read(tx: Tx, name: string): Promise<string | undefined>;
  write(tx: Tx, name: string, value: string): Promise<unknown>;
  /** Reads all notes at one moment. */
  readAll(): Promise<Record<string, string>>;
  close(): Promise<unknown>;
}

export interface Store {
  /** Makes an empty database, and returns its address. `pauseSeconds` is for a server that has its own limit for a paused holder. */
  start(context: Pick<Context, 'cleanup' | 'scratch'>, pauseSeconds?: number): Promise<string>;
  /** Calls `onStatement` before each request to the database. */
  open(address: string, onStatement?: (text: string) => void): Promise<Notes>;
}

export function byName(rows: readonly unknown[]): Record<string, string> {
  return Object.fromEntries(
    (rows as { name: string; value: string }[]).map(({ name, value }) => [name, value]),
  );
}
