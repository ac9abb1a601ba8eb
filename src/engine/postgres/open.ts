/** Opens the engine, either by database URL with the package `pg`, or on an existing pool of it. */

import { Socket } from 'node:net';
import { abortable } from '../../base/abort.ts';
import { type Clock, sleep } from '../../base/clock.ts';
import { systemClock, systemRandom } from '../../base/node/system.ts';
import type { Random } from '../../base/random.ts';
import type { Kv, OnRetry } from '../../kv/contract.ts';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { abortError, errorMessage, HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import { type Driver, type PgPool, pgDriver } from './driver.ts';
import { PostgresEngine } from './engine.ts';
import { Exchange } from './exchange.ts';
import { ExchangeError } from './faults.ts';
import {
  checkSchema,
  creation,
  FORMAT,
  formatQuery,
  KEY_BYTES_MAX,
  presenceQuery,
} from './sql/schema.ts';

export interface PostgresOptions {
  /** The schema of the tables. It is created if it is missing. @default 'holdfast' */
  readonly schema?: string | undefined;
  /** Aborts the opening of the engine. */
  readonly signal?: AbortSignal | undefined;
  readonly clock?: Clock | undefined;
  readonly random?: Random | undefined;
  /** The time limit of a call. @default 10,000 */
  readonly callTimeout?: Duration | undefined;
  /** How often watches poll if there are no notifications. @default 50 */
  readonly pollInterval?: Duration | undefined;
  /** The shortest TTL of a lease. Shorter ones are raised to it. @default 100 */
  readonly leaseTtlMin?: Duration | undefined;
  /** The number of revisions to keep. 0 keeps all until `compact` is called. @default 100,000 */
  readonly retainRevisions?: number | undefined;
  /** How often a quiet watch that asked for progress gets a notification. @default 10 minutes */
  readonly progressInterval?: Duration | undefined;
  /** The largest request, counted in bytes of keys and values. @default 1.5 MiB */
  readonly requestBytesMax?: number | undefined;
  /** The most operations in one transaction. @default 128 */
  readonly operationsMax?: number | undefined;
  /** Accept a server with `fsync` off, which can lose acknowledged changes. For tests. */
  readonly allowUnsafe?: boolean | undefined;
}

const POSTGRES_OPTIONS: OptionNames<PostgresOptions> = {
  schema: 'string',
  signal: true,
  clock: true,
  random: true,
  callTimeout: true,
  pollInterval: true,
  leaseTtlMin: true,
  retainRevisions: 'number',
  progressInterval: true,
  requestBytesMax: 'number',
  operationsMax: 'number',
  allowUnsafe: 'boolean',
};

/** An existing connection. */
export interface PostgresConnection {
  /**
   * A `pg` pool with `connectionTimeoutMillis`. It may connect to a pooler in transaction mode.
   */
  readonly pool: PgPool;
  /**
   * A direct connection to the server, without a pooler, for notifications: a second pool, or `true` if
   * `pool` connects directly. Without it, watches poll.
   */
  readonly direct?: PgPool | boolean | undefined;
}

export interface PostgresUrlOptions extends PostgresOptions {
  /**
   * Enables notifications: `true` if the URL connects directly to the server and not to a pooler, or a URL
   * that does.
   */
  readonly direct?: boolean | string | undefined;
  /** The most connections to the database. @default 6 */
  readonly connections?: number | undefined;
}

export const URL_OPTIONS: OptionNames<PostgresUrlOptions> = {
  ...POSTGRES_OPTIONS,
  direct: true,
  connections: 'number',
};

export async function openPostgresEngine(
  options: PostgresOptions & PostgresConnection,
): Promise<Kv> {
  checkOptions(options, { ...POSTGRES_OPTIONS, pool: true, direct: true });
  return openOn(driverOf(options), options);
}

/** Opens the engine by URL (`postgres://…`). The program must have the package `pg` installed. */
export async function open(
  url: string,
  options: PostgresUrlOptions = {},
  onRetry?: OnRetry,
): Promise<Kv> {
  const { Client, Pool } = await loadPg();
  const { direct, connections = 6 } = options;
  const callTimeoutMs = parseDuration(options.callTimeout ?? 10_000, 'callTimeout');
  for (const each of [url, direct]) if (typeof each === 'string') checkUrl(Client, each);
  const sockets = new Set<Socket>();
  const stream = (): Socket => {
    const socket = new Socket();
    sockets.add(socket);
    return socket.once('close', () => sockets.delete(socket));
  };
  const made = (connectionString: string, max: number): PgPool =>
    new Pool({
      connectionString,
      max,
      connectionTimeoutMillis: Math.ceil(callTimeoutMs / 2),
      // Closes idle connections soon: a client usually needs only one, and a database supports few.
      idleTimeoutMillis: 3_000,
      allowExitOnIdle: true,
      keepAlive: true,
      application_name: 'holdfast',
      stream,
    });
  const pool = made(url, connections);
  const listener = direct === true ? made(url, 1) : direct ? made(direct, 1) : undefined;
  const driver = pgDriver(pool, { direct: listener, sockets });
  try {
    return await openOn(driver, options, onRetry);
  } catch (error) {
    await driver.close().catch(() => {});
    throw error;
  }
}

/** A pool reads its URL only when it connects, so a mistake in it would look like an outage. */
function checkUrl(Client: PgModule['Client'], connectionString: string): void {
  try {
    new Client({ connectionString });
  } catch (error) {
    // The error has no `cause`, because that may contain the password.
    const text = `cannot use the PostgreSQL URL (${(error as Error).message}): check the files that it names, and percent-encode / # ? and % in a password`;
    throw invalidArgument(text);
  }
}

function driverOf({ pool, direct }: PostgresConnection): Driver {
  if (typeof pool?.connect !== 'function') {
    throw invalidArgument('pool: expected a Pool of the package "pg"');
  }
  const listener = direct === true ? pool : direct || undefined;
  for (const each of [pool, listener]) if (each) requireConnectionTimeout(each);
  if (listener === pool && pool.options?.max === 1) {
    throw invalidArgument(
      'direct: LISTEN would take the only connection of this pool: set its max to 2 or more, or give another pool',
    );
  }
  return pgDriver(pool, { direct: listener });
}

/**
 * Without a time limit, each connection attempt that gets no answer takes a place in the pool for ever. One
 * outage could then use up the pool.
 */
function requireConnectionTimeout(pool: PgPool): void {
  if (!pool.options || (pool.options.connectionTimeoutMillis ?? 0) > 0) return;
  throw invalidArgument(
    'this pool would wait for ever for a server that does not answer: create it with ' +
      'new Pool({ connectionTimeoutMillis: 5_000, … })',
  );
}

async function openOn(driver: Driver, options: PostgresOptions, onRetry?: OnRetry): Promise<Kv> {
  const { clock = systemClock, random = systemRandom, signal } = options;
  const callTimeoutMs = parseDuration(options.callTimeout ?? 10_000, 'callTimeout');
  const schema = checkSchema(options.schema ?? 'holdfast');
  // There is time for two attempts, in case the first one gets no answer.
  const attemptMs = Math.max(100, callTimeoutMs / 2);
  const exchange = new Exchange({ driver, schema, clock, attemptMs });
  try {
    await abortable(
      prepare(exchange, { ...options, schema, clock, random, callTimeoutMs, onRetry }),
      signal,
    );
  } catch (error) {
    throw signal?.aborted ? abortError(signal, 'rejected') : error;
  }
  return new PostgresEngine({
    driver,
    exchange,
    schema,
    clock,
    random,
    callTimeoutMs,
    pollMs: parseDuration(options.pollInterval ?? 50, 'pollInterval'),
    retainRevisions: options.retainRevisions ?? 100_000,
    progressIntervalMs: parseDuration(options.progressInterval ?? 0, 'progressInterval') || 600_000,
    capabilities: {
      name: 'postgres',
      leaseTtlMsMin: parseDuration(options.leaseTtlMin ?? 100, 'leaseTtlMin'),
      leaseTtlMsStep: 1,
      keyBytesMax: KEY_BYTES_MAX,
      requestBytesMax: options.requestBytesMax ?? 1.5 * 2 ** 20,
      operationsMax: options.operationsMax ?? 128,
    },
  });
}

interface Preparation {
  readonly schema: string;
  readonly clock: Clock;
  readonly random: Random;
  readonly callTimeoutMs: number;
  readonly allowUnsafe?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
  readonly onRetry: OnRetry | undefined;
}

/** Checks the server, creates the schema if it is missing, and reads the current revision. */
async function prepare(exchange: Exchange, options: Preparation): Promise<void> {
  const { schema, clock, random, callTimeoutMs, signal, onRetry } = options;
  const endMs = clock.now() + callTimeoutMs;
  for (;;) {
    try {
      await requireFsync(exchange, options.allowUnsafe === true);
      await ensureSchema(exchange, schema);
      await exchange.ask('read', { items: [] });
      return;
    } catch (error) {
      if (!(error instanceof ExchangeError)) throw error;
      const failure = error.report(error.fault.mayBeApplied);
      if (!error.fault.canRetry || clock.now() >= endMs) throw failure;
      onRetry?.(failure);
      await sleep(clock, 50 + 50 * random.next(), signal);
    }
  }
}

/** The time limit for creating the schema. It is long, because the schema is created once and as a whole. */
const CREATION_MS_MAX = 60_000;

async function requireFsync(exchange: Exchange, allowUnsafe: boolean): Promise<void> {
  const setting = await exchange.run(`select current_setting('fsync') as result`);
  if (setting === 'on' || allowUnsafe) return;
  throw new HoldfastError(
    'unsupported',
    'this PostgreSQL runs with fsync off: a power cut could undo acknowledged changes, and tokens could be ' +
      'granted twice; turn fsync on, or open with allowUnsafe for a test',
  );
}

async function ensureSchema(exchange: Exchange, schema: string): Promise<void> {
  if ((await exchange.run(presenceQuery(schema))) !== 'true') {
    await exchange.run(creation(schema), undefined, CREATION_MS_MAX);
  }
  const format = Number(await exchange.run(formatQuery(schema)));
  if (format === FORMAT) return;
  const isNewer = format > FORMAT;
  const advice = isNewer
    ? 'upgrade holdfast'
    : 'no release had it; drop the schema or choose another one, then run holdfast adopt';
  throw new HoldfastError(
    'unsupported',
    `the schema ${schema} has format ${format}, and this version needs ${FORMAT}: ${advice}`,
  );
}

export interface PgModule {
  readonly Client: new (config: Readonly<Record<string, unknown>>) => unknown;
  readonly Pool: new (config: Readonly<Record<string, unknown>>) => PgPool;
}

/** Errors: `unsupported` if the package cannot be loaded. */
export async function loadPg(): Promise<PgModule> {
  // Not a literal, so that bundlers do not treat it as a dependency.
  const name: string = 'pg';
  try {
    // Some bundlers find it all the same. A copy in an ES module cannot load, because it calls `require`.
    const module = await import(name).catch(() => importUnbundled(name));
    return module.default ?? module;
  } catch (cause) {
    throw new HoldfastError(
      'unsupported',
      `postgres:// needs the package "pg" beside holdfast or your bundle (npm install pg): ${errorMessage(cause)}`,
      { cause },
    );
  }
}

function importUnbundled(name: string): Promise<unknown> {
  return import(/* webpackIgnore: true */ name);
}
