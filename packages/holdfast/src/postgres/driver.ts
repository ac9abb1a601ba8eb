/** What the backend and the guards use of the package `pg`. The types are structural, because it is an optional peer. */
import { invalidArgument } from '../model/errors.ts';
import { checkPeer, importPeer } from '../peer.ts';

/** A `Pool` of `pg`. */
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

/** A `LockClient` of `pg`. */
export interface PgClient {
  readonly processID?: number;
  /** A client of `pg-native` has none. */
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

/** Makes the connections of a backend. */
export interface Connector {
  create(): PgClient;
  onConnect?(client: PgClient): Promise<void>;
}

export interface PgModule {
  readonly Client: new (config: Readonly<Record<string, unknown>>) => PgClient;
  readonly Pool: new (config: Readonly<Record<string, unknown>>) => PgPool;
}

/** Flags a client that only Holdfast uses. `holdfast.follow` leaves it alone, whichever work has caused its statements. */
export const OWN_CONNECTION: symbol = Symbol.for('holdfast.postgres.own');

export function flagAsOwn(client: PgClient): PgClient {
  return Object.assign(client, { [OWN_CONNECTION]: true });
}

/** The classes of the copy of `pg` that has made this pool. */
export function classesOf(pool: object): PgModule {
  return { Client: (pool as PoolParts).Client!, Pool: pool.constructor as PgModule['Pool'] };
}

/** Errors: `unsupported` if the package cannot be loaded. */
export async function loadPg(): Promise<PgModule> {
  checkPeer('pg');
  // Next.js follows this constant, and so copies `pg` into a standalone build.
  // Because of the `try` block, no bundler fails where `pg` is missing.
  const name: string = 'pg';
  try {
    const module = await import(name);
    return module.default ?? module;
  } catch {
    return await importPeer(name, 'postgres://');
  }
}

/** Accepts a pool, or the settings for one. A new pool has no connections, so it need not be ended. */
export async function toPool(given: object): Promise<PgPool> {
  if ('totalCount' in given) return given as PgPool;
  return new (await loadPg()).Pool(given as Record<string, unknown>);
}

interface PoolParts {
  readonly Client?: new (options: unknown) => PgClient;
  readonly options: { readonly onConnect?: (client: PgClient) => unknown };
  emit(event: 'connect', client: PgClient): unknown;
}

/** Connects as the pool would, but borrows nothing: work that fills the pool must not block the renewal of its locks. */
export function connectLikePool(pool: PgPool): Connector {
  checkPeer('pg');
  const parts = pool as unknown as PoolParts;
  const { Client, options } = parts;
  if (!Client)
    throw invalidArgument('connect: expected a Pool of the package "pg"; pass the URL instead');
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
  // System error codes, such as `EPIPE`, can have five letters too, but they contain no digit.
  return typeof code === 'string' && /^(?=.*\d)[0-9A-Z]{5}$/.test(code) ? code : undefined;
}
