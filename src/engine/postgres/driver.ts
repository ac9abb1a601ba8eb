/**
 * Sends messages through a pool of `pg`.
 *
 * Each message is plain SQL text, without parameters, prepared statements or session state. So the engine
 * also works behind a pooler in transaction mode. The types of `pg` are structural, because this package does
 * not depend on it.
 */

import type { Socket } from 'node:net';
import { errorMessage, HoldfastError } from '../../model/errors.ts';

export interface Driver {
  /**
   * Runs a message and returns the field `result` of its last row. If `signal` aborts, the call rejects and
   * the connection is closed, because it may be dead. It is also closed if `isWrong` is true for the result.
   */
  run(
    sql: string,
    signal: AbortSignal,
    isWrong?: (result: string | null) => boolean,
  ): Promise<string | null>;
  /** Listens for notifications on a separate connection; absent if that is not possible. */
  listen?(channel: string, handlers: ListenHandlers): Promise<() => Promise<void>>;
  /** Closes the driver if the engine created it. */
  close(): Promise<void>;
}

export interface ListenHandlers {
  onNotify(payload: string): void;
  /** The connection has ended. There will be no more notifications. */
  onLost(): void;
}

/** The part of `Pool` from `pg` that the engine uses. */
export interface PgPool {
  readonly options?: {
    readonly max?: number | undefined;
    readonly connectionTimeoutMillis?: number | undefined;
  };
  connect(): Promise<PgClient>;
  end(): Promise<void>;
  on(event: 'error', listener: (error: Error) => void): unknown;
  on(event: 'connect', listener: (client: PgClient) => void): unknown;
  // biome-ignore lint/suspicious/noExplicitAny: any listener that `on` took can be removed
  removeListener(event: string, listener: (...args: any[]) => void): unknown;
}

/** The part of `PoolClient` from `pg` that the engine uses. */
export interface PgClient {
  query(sql: string): Promise<unknown>;
  release(destroy?: boolean | Error): void;
  /** The connection no longer keeps the process running. */
  unref?(): void;
  on(event: 'error' | 'end', listener: () => void): unknown;
  on(event: 'notification', listener: (message: PgNotification) => void): unknown;
  // biome-ignore lint/suspicious/noExplicitAny: any listener that `on` took can be removed
  removeListener(event: string, listener: (...args: any[]) => void): unknown;
}

interface PgNotification {
  readonly channel: string;
  readonly payload?: string | undefined;
}

/** Reads `result` from the last row of the last statement. `pg` returns a list if there are several. */
function lastResult(answer: unknown): string | null {
  const last = (Array.isArray(answer) ? answer.at(-1) : answer) as
    | { readonly rows?: readonly { readonly result?: unknown }[] }
    | undefined;
  const result = last?.rows?.at(-1)?.result;
  return result === null || result === undefined ? null : String(result);
}

export interface PgDriverOptions {
  /** A pool that connects directly to the server, for `LISTEN`. It may be the same pool. */
  readonly direct?: PgPool | undefined;
  /** The sockets of the pools, if the pools are to be closed with the engine. */
  readonly sockets?: ReadonlySet<Socket> | undefined;
}

export function pgDriver(pool: PgPool, options: PgDriverOptions = {}): Driver {
  const { direct, sockets } = options;
  const pools = direct && direct !== pool ? [pool, direct] : [pool];
  for (const each of pools) handleErrors(each);
  return {
    run: (...message) => runOnPool(pool, ...message),
    ...(direct && {
      listen: (channel: string, handlers: ListenHandlers) => listenOn(direct, channel, handlers),
    }),
    close: async () => {
      const ended = sockets && Promise.all(pools.map((each) => each.end()));
      // A pool ends only when the server has answered all connection attempts.
      for (const socket of sockets ?? []) {
        if (socket.connecting) socket.destroy();
        else socket.destroySoon();
      }
      await ended;
      for (const each of pools) stopHandlingErrors(each);
    },
  };
}

/** The number of engines that use each pool. The last one removes the listeners. */
const users = new WeakMap<PgPool, number>();

/**
 * Adds listeners for connection errors, because an `error` event without a listener ends the process. The
 * pool emits it for idle connections. A new connection can also break before its user gets it.
 */
function handleErrors(pool: PgPool): void {
  const count = users.get(pool) ?? 0;
  users.set(pool, count + 1);
  if (count > 0) return;
  pool.on('error', ignore);
  pool.on('connect', ignoreErrorsOf);
}

function stopHandlingErrors(pool: PgPool): void {
  const count = (users.get(pool) ?? 1) - 1;
  users.set(pool, count);
  if (count > 0) return;
  pool.removeListener('error', ignore);
  pool.removeListener('connect', ignoreErrorsOf);
}

const ignore = (): void => {};
const ignoreErrorsOf = (client: PgClient): void => void client.on('error', ignore);

/** The SQLSTATE of a server that accepts no writes. A new connection may reach the new primary. */
const READ_ONLY = '25006';

async function runOnPool(
  pool: PgPool,
  ...[sql, signal, isWrong]: Parameters<Driver['run']>
): Promise<string | null> {
  const client = await connect(pool, signal);
  let broken = false;
  const onError = (): void => {
    broken = true;
  };
  client.on('error', onError);
  try {
    const result = lastResult(await orAbort(client.query(sql), signal));
    broken ||= isWrong?.(result) === true;
    return result;
  } catch (error) {
    // Only after an error that the server reported is the connection still good.
    const state = sqlState(error);
    broken ||=
      signal.aborted || state === undefined || state === READ_ONLY || endsConnection(error);
    throw error;
  } finally {
    if (!broken) client.removeListener('error', onError);
    client.release(broken);
  }
}

/** Takes a client from the pool. If it arrives after an abort, it is released. */
async function connect(pool: PgPool, signal: AbortSignal): Promise<PgClient> {
  const connecting = pool.connect();
  try {
    return await orAbort(connecting, signal);
  } catch (error) {
    connecting.then(
      (client) => client.release(),
      () => {},
    );
    throw new NotSentError(error);
  }
}

async function listenOn(
  pool: PgPool,
  channel: string,
  { onNotify, onLost }: ListenHandlers,
): Promise<() => Promise<void>> {
  const client = await pool.connect();
  let over = false;
  const end = (lost: boolean): void => {
    if (over) return;
    over = true;
    client.release(true);
    if (lost) onLost();
  };
  client.on('error', () => end(true));
  client.on('end', () => end(true));
  client.on('notification', (message: PgNotification) => onNotify(message.payload ?? ''));
  try {
    await client.query(`listen ${channel}`);
    client.unref?.();
  } catch (error) {
    end(false);
    throw error;
  }
  return async () => end(false);
}

/** There was no connection, so nothing was sent. */
export class NotSentError extends Error {
  override readonly name = 'NotSentError';

  constructor(cause: unknown) {
    super(errorMessage(cause), { cause });
  }
}

/** The SQLSTATE of an error that the server reported. */
export function sqlState(error: unknown): string | undefined {
  const code = (error as { readonly code?: unknown } | undefined)?.code;
  // System error codes, such as `EPIPE`, can have five letters, too, but they contain no digit.
  return typeof code === 'string' && /^(?=.*\d)[0-9A-Z]{5}$/.test(code) ? code : undefined;
}

/** Whether the server or a pooler closes the connection after this error. */
export function endsConnection(error: unknown): boolean {
  return severityOf(error) === 'FATAL' || isPanic(error);
}

/** Whether the whole server stops after this error. Some server locales spell the severity PANIC with a K. */
export function isPanic(error: unknown): boolean {
  return severityOf(error).startsWith('PANI');
}

function severityOf(error: unknown): string {
  return String((error as { readonly severity?: unknown } | undefined)?.severity);
}

function orAbort<T>(work: Promise<T>, signal: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => {
      reject(new HoldfastError('deadline-exceeded', 'the database did not answer in time'));
    };
    if (signal.aborted) {
      work.catch(() => {});
      abort();
      return;
    }
    signal.addEventListener('abort', abort, { once: true });
    work.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort));
  });
}
