/**
 * The parts of `pg` that the lock backend and the guards use. The types are structural because `pg`
 * is an optional peer dependency.
 */
import { invalidArgument } from '../model/errors.ts';
import { checkPeer, importPeer } from '../peer.ts';

/** A `Pool` from the `pg` package. */
export interface PgPool {
  readonly totalCount: number;
  connect(): Promise<PgPoolClient>;
  end(): Promise<void>;
  on(event: 'error', listener: (error: Error) => void): unknown;
}

interface PgPoolClient {
  query(sql: string): Promise<unknown>;
  release(destroy?: boolean | Error): void;
  on(event: 'error' | 'end', listener: () => void): unknown;
}

/** A `Client` from the `pg` package. */
export interface PgClient {
  readonly processID?: number;
  /** Undefined with `pg-native`. */
  readonly connection?: { readonly stream: { destroy(): void } };
  connect(): Promise<unknown>;
  query(
    sql: string | { name: string; text: string },
    values?: readonly unknown[],
  ): Promise<unknown>;
  end(): Promise<void>;
  unref?(): void;
  on(event: 'error' | 'end', listener: () => void): unknown;
  on(event: 'notice', listener: (notice: { readonly routine?: string }) => void): unknown;
  on(event: 'notification', listener: (message: { readonly payload?: string }) => void): unknown;
}

/** Creates connections for a lock backend. */
export interface Connector {
  create(): PgClient;
  onConnect?(client: PgClient): Promise<void>;
}

export interface PgModule {
  readonly Client: new (config: Readonly<Record<string, unknown>>) => PgClient;
  readonly Pool: new (config: Readonly<Record<string, unknown>>) => PgPool;
}

/**
 * Flags a client that only Holdfast uses. `holdfast.follow` never fences its statements, no matter
 * which callback triggered them.
 */
export const OWN_CONNECTION: symbol = Symbol.for('holdfast.postgres.own');

export function flagAsOwn(client: PgClient): PgClient {
  return Object.assign(client, { [OWN_CONNECTION]: true });
}

/** Returns the classes from the copy of `pg` that created this pool. */
export function classesOf(pool: object): PgModule {
  return { Client: (pool as PoolParts).Client!, Pool: pool.constructor as PgModule['Pool'] };
}

/** Imports `pg`. Throws `unsupported` if it can't be loaded. */
export async function loadPg(): Promise<PgModule> {
  checkPeer('pg');
  // Next.js traces this constant, so it includes `pg` in standalone builds. The `try` block keeps
  // bundlers from failing when `pg` isn't installed.
  const name: string = 'pg';
  try {
    const module = await import(name);
    return module.default ?? module;
  } catch {
    return await importPeer(name, 'postgres://');
  }
}

/**
 * Accepts a pool or the settings for one. A new pool has no connections yet, so it doesn't need to
 * be closed.
 */
export async function toPool(given: object): Promise<PgPool> {
  if ('totalCount' in given) return given as PgPool;
  return new (await loadPg()).Pool(given as Record<string, unknown>);
}

interface PoolParts {
  readonly Client?: new (options: unknown) => PgClient;
  readonly options: { readonly onConnect?: (client: PgClient) => unknown };
  emit(event: 'connect', client: PgClient): unknown;
}

/**
 * Opens separate connections with the pool's settings. We don't borrow from the pool, because
 * callbacks that exhaust it must not block their own lock renewals.
 */
export function connectLikePool(pool: PgPool): Connector {
  checkPeer('pg');
  const parts = pool as unknown as PoolParts;
  const { Client, options } = parts;
  if (!Client)
    throw invalidArgument(
      'connect() expected a Pool from the "pg" package. Pass the connection URL instead.',
    );
  return {
    create: () => new Client(options),
    async onConnect(client) {
      await options.onConnect?.(client);
      parts.emit('connect', client);
    },
  };
}

/** The SQLSTATE of an error that the server reported. */
export function sqlState(error: unknown): string | undefined {
  const code = (error as { readonly code?: unknown } | undefined)?.code;
  // System error codes such as `EPIPE` can also be five characters long, but they don't contain a
  // digit.
  return typeof code === 'string' && /^(?=.*\d)[0-9A-Z]{5}$/.test(code) ? code : undefined;
}
