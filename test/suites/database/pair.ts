/**
 * The interface that each database and client implements for this suite. They all store sales and
 * counters.
 */

import type { Sale } from '#support/orms/libraries.ts';
import type { Holdfast, HoldfastOptions } from '../../../packages/holdfast/src/index.ts';

/** What a case can need, and the databases or clients that lack it. Each is a row of "Where databases differ" in docs/reference/databases.md. */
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

/** The operations return promises, except on SQLite. Those of a library for implicit transactions ignore `tx`. */
export interface DatabaseClient {
  guard(options: HoldfastOptions): Promise<Holdfast<unknown>>;
  sell(tx: unknown, sale: Sale): unknown;
  countSales(tx: unknown, seat: string): Promise<number>;
  /** Raises a counter, and so locks its row. */
  raise(tx: unknown, counter: string): Promise<unknown>;
  /** A nested transaction, for a client that cannot send `savepoint` as a raw statement. */
  readonly nest?: ((tx: unknown, work: () => Promise<void>) => Promise<unknown>) | undefined;
  /** Runs a statement that takes about a minute. */
  sleep(tx: unknown, seat: string): Promise<unknown>;
  /** Makes the server end the transaction. */
  cut(tx: unknown, seat: string): Promise<unknown>;
  raw(tx: unknown, text: string): Promise<unknown>;
  /** A transaction that the application begins itself. */
  transact(work: (tx: unknown) => Promise<void>): Promise<unknown>;
  close(): Promise<unknown>;
}

export type OpenClient = (url: string, poolSize: number) => Promise<DatabaseClient>;

export interface Server {
  readonly url: string;
  /** The URL of the backend. Default: a directory. */
  readonly locks?: string | undefined;
  /** Opens the plain driver. */
  readonly openDriver: OpenClient;
  /** The committed sales of a seat, in order. */
  readCustomers(seat: string): Promise<string[]>;
  addCounters(names: readonly string[]): Promise<unknown>;
  stop(): Promise<unknown>;
}
