/**
 * The interface that each database and client implements for the database suite. The test data
 * consists of seat sales and counters.
 */

import type { Sale } from '#support/orms/libraries.ts';
import type { Holdfast, HoldfastOptions } from '../../../packages/holdfast/src/index.ts';

/**
 * The features that a case can require, and the databases or clients that lack each one. Every
 * entry has a row under "Where databases differ" in docs/reference/databases.md.
 */
export const LACKS = {
  'async callbacks': ['SQLite'],
  'evicting an older holder': ['SQLite', 'an adapter'],
  'conflicts between transactions': ['SQLite', 'an adapter'],
  jobs: ['an adapter'],
  'transactions that keep a connection': ['MongoDB'],
  savepoints: ['MongoDB'],
  readers: ['MySQL', 'MongoDB'],
  'joining a lock': ['MikroORM'],
  'fencing your own transaction': ['postgres.js 3'],
} as const;

export type Feature = keyof typeof LACKS;
export type DatabaseName = 'PostgreSQL' | 'MySQL' | 'MongoDB' | 'SQLite' | 'an adapter';

/**
 * A database client under test. Its operations return promises, except on SQLite. Libraries with
 * implicit transactions ignore `tx`.
 */
export interface DatabaseClient {
  /** Pass this instead of `tx` to run an operation outside any transaction. */
  readonly pool?: unknown;
  guard(options: HoldfastOptions): Promise<Holdfast<unknown>>;
  sell(tx: unknown, sale: Sale): unknown;
  countSales(tx: unknown, seat: string): Promise<number>;
  /** Increments a counter, which locks its row. */
  raise(tx: unknown, counter: string): Promise<unknown>;
  /**
   * Runs a nested transaction. Only needed if the client can't send `savepoint` as a raw statement.
   */
  readonly nest?: ((tx: unknown, callback: () => Promise<void>) => Promise<unknown>) | undefined;
  /** Runs a statement that takes about a minute. */
  sleep(tx: unknown, seat: string): Promise<unknown>;
  /** Makes the server kill the transaction. */
  cut(tx: unknown, seat: string): Promise<unknown>;
  raw(tx: unknown, text: string): Promise<unknown>;
  /** Runs a transaction the way the application would, without Holdfast. */
  transact(callback: (tx: unknown) => Promise<void>): Promise<unknown>;
  close(): Promise<unknown>;
}

export type OpenClient = (url: string, poolSize: number) => Promise<DatabaseClient>;

export interface Server {
  readonly url: string;
  /** The URL of the lock backend. Defaults to a temporary directory. */
  readonly locks?: string | undefined;
  /** Opens the plain driver. */
  readonly openDriver: OpenClient;
  /** Returns the customers of a seat's committed sales, in order. */
  readCustomers(seat: string): Promise<string[]>;
  addCounters(names: readonly string[]): Promise<unknown>;
  stop(): Promise<unknown>;
}
