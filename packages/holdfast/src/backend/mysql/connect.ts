/** Opens a `mysql2` connection that doesn't belong to a pool. */
import { abortable, onAbort } from '../../base/abort.ts';
import { importPeer } from '../../peer.ts';
import { findErrorNumber } from './errors.ts';
import type { Query } from './sql.ts';

/** Opens a connection, and closes it when the signal aborts. */
export type Connect = (signal: AbortSignal, options?: ConnectOptions) => Promise<Query>;

export interface ConnectOptions {
  /** Reports the login's progress. A login that the server rejects is `answered` too. */
  readonly onLogin?: (state: 'sent' | 'answered') => void;
  /** If true, the connection doesn't keep the process alive. */
  readonly isBackground?: boolean;
}

/** The parts of `mysql2` that we use. Its own types leave most of them out. */
export interface Mysql2 {
  readonly ConnectionConfig: new (url: string) => { readonly database?: string };
  readonly Connection: new (options: { config: object }) => Mysql2Connection;
}

interface Mysql2Connection {
  readonly stream: { destroy(): void; unref?(): void };
  on(event: 'error', listener: () => void): this;
  end(done: () => void): void;
  promise(): {
    connect(): Promise<unknown>;
    query(text: string): Promise<[unknown[] & { readonly affectedRows: number }]>;
  };
}

/** `config` is a `ConnectionConfig`, such as the `config` of a pooled connection. */
export async function connect(
  config: object,
  signal: AbortSignal,
  { onLogin, isBackground }: ConnectOptions = {},
): Promise<Query> {
  const mysql = await importPeer<Mysql2>('mysql2', 'connecting outside the pool');
  signal.throwIfAborted();
  // It's safe to ignore `error` events, because the query rejects with the same error.
  const connection = new mysql.Connection({ config }).on('error', () => {});
  if (isBackground) connection.stream.unref?.();
  onAbort(signal, () => {
    // An idle connection sends its quit packet immediately, which avoids a warning in the server's
    // log.
    connection.end(() => {});
    connection.stream.destroy();
  });
  const promised = connection.promise();
  onLogin?.('sent');
  await abortable(promised.connect(), signal).catch((error) => {
    // Network errors have negative numbers.
    if (findErrorNumber(error) > 0) onLogin?.('answered');
    throw error;
  });
  onLogin?.('answered');
  return async (text) => {
    const [result] = await abortable(promised.query(text), signal);
    return { rows: result, changed: result.affectedRows };
  };
}
