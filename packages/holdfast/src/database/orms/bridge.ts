/**
 * A bridge connects an ORM or a query builder to the guards for PostgreSQL and MySQL. The guard borrows a connection from
 * the library's pool, and the library makes its own transaction object on a view of it that checks every statement.
 */

import type { CallbackHooks } from '../callback-hooks.ts';
import type { ContextSupport } from '../context/contract.ts';
import type { Foreign } from './foreign.ts';

/**
 * Calls `transact` with a library's transaction object, which sends its statements to `connection`. The guard skips the
 * library's `begin`, `commit` and `rollback`, and sends its own within `transact`.
 */
export type Wrap = (connection: Foreign, transact: Transact) => Promise<unknown>;

export type Transact = (tx: Foreign, hooks?: CallbackHooks) => Promise<void>;

interface Library {
  /** Undefined for other databases and drivers. */
  readonly driver: 'pg' | 'mysql2' | undefined;
  /** Identifies the pool. */
  readonly pool: object;
  readonly poolSize?: number | undefined;
  /** Returns a pool of the driver, or the settings for one. It is absent if the library hides them. */
  readonly reveal?: (() => object | Promise<object>) | undefined;
  /** Whether the library remembers which objects it has saved, and would not save them again after a rollback. */
  readonly tracksChanges?: boolean | undefined;
  /** Whether the library answers reads from the objects that the transaction has already loaded. */
  readonly cachesRows?: boolean;
  readonly wrap: Wrap;
}

/** What the guard needs to keep statements in their transaction, and to prove that at the opening. */
interface Checks extends ContextSupport {
  /** Fails with `unsupported` if the library lacks an internal that the bridge uses. */
  checkInternals(): void;
  /** For the opening probe: what else `tx` hands out that can send a statement. */
  readonly listHandles?: (tx: Foreign) => readonly Foreign[];
  /** For the opening probe: sends a statement through the pool. */
  sendToPool(text: string): PromiseLike<unknown>;
}

/** For a library that lends the connections of its driver. */
export interface DriverBridge extends Library {
  /** The library's own copy of its driver, as far as `follow` needs it. */
  readonly driverModule?: Foreign;
  acquire(): Promise<{ readonly connection: Foreign; release(isBroken: boolean): unknown }>;
}

/** Kysely lends only connections of its own kind. */
export interface KyselyBridge extends Library {
  provide<T>(use: (connection: Foreign) => Promise<T>): Promise<T>;
}

export type Bridge = (DriverBridge | KyselyBridge) & Checks;

/** The user's client of PostgreSQL or MySQL. Drivers, Drizzle and Prisma have no bridge. */
export interface SqlClient {
  readonly client: Foreign;
  readonly bridge: Bridge | undefined;
}
