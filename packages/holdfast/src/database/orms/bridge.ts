/**
 * A bridge connects an ORM or query builder to the PostgreSQL and MySQL guards. The guard borrows a
 * connection from the library's pool and wraps it to check every statement. The library then builds
 * its usual transaction object on top of that wrapper.
 */

import type { CallbackHooks } from '../callback-hooks.ts';
import type { ContextSupport } from '../context/contract.ts';
import type { Foreign } from './foreign.ts';

/**
 * Calls `transact` with a library's transaction object, which sends its statements to `connection`.
 * The guard skips the library's `begin`, `commit`, and `rollback`, and sends its own inside
 * `transact`.
 */
export type Wrap = (connection: Foreign, transact: Transact) => Promise<unknown>;

export type Transact = (tx: Foreign, hooks?: CallbackHooks) => Promise<void>;

interface Library {
  /** Undefined for other databases and drivers. */
  readonly driver: 'pg' | 'mysql2' | undefined;
  /** Identifies the pool. */
  readonly pool: object;
  readonly poolSize?: number | undefined;
  /**
   * Returns the driver's pool, or the settings to create one. Undefined if the library hides them.
   */
  readonly reveal?: (() => object | Promise<object>) | undefined;
  /**
   * Whether the library remembers which objects it has saved, in which case it wouldn't save them
   * again after a rollback.
   */
  readonly tracksChanges?: boolean | undefined;
  /** Whether the library serves reads from objects that the transaction has already loaded. */
  readonly cachesRows?: boolean;
  readonly wrap: Wrap;
}

/**
 * What the guard needs to keep statements inside their transaction, and to verify that at startup.
 */
interface Checks extends ContextSupport {
  /** Throws `unsupported` if the library is missing an internal that the bridge relies on. */
  checkInternals(): void;
  /** Lists other objects derived from `tx` that can send statements. Used by the startup check. */
  readonly listHandles?: (tx: Foreign) => readonly Foreign[];
  /** Sends a statement through the pool. Used by the startup check. */
  sendToPool(text: string): PromiseLike<unknown>;
}

/** A bridge to a library that exposes its driver's raw connections. */
export interface DriverBridge extends Library {
  /** The library's copy of its driver. Only set where `follow` needs it. */
  readonly driverModule?: Foreign;
  acquire(): Promise<{ readonly connection: Foreign; release(isBroken: boolean): unknown }>;
}

/** A bridge to Kysely, which only exposes its own connection wrappers. */
export interface KyselyBridge extends Library {
  provide<T>(use: (connection: Foreign) => Promise<T>): Promise<T>;
}

export type Bridge = (DriverBridge | KyselyBridge) & Checks;

/**
 * The user's PostgreSQL or MySQL client. Plain drivers, Drizzle, and Prisma before version 8 don't have a `Bridge`.
 */
export interface SqlClient {
  readonly client: Foreign;
  readonly bridge: Bridge | undefined;
}
