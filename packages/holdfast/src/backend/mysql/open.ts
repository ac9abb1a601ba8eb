/** Opens the lock backend for MySQL and MariaDB. */
import { systemClock } from '../../base/node/system.ts';
import { invalidArgument } from '../../model/errors.ts';
import { importPeer } from '../../peer.ts';
import type { Backend, OnRetry } from '../contract.ts';
import { openRows, type RowOptions } from '../rows/open.ts';
import { type Connect, connect, type Mysql2 } from './connect.ts';
import { MysqlConnection } from './connection.ts';
import { MysqlRows } from './rows.ts';

export { URL_OPTIONS } from '../rows/open.ts';

export async function open(
  url: string,
  options: RowOptions = {},
  onRetry?: OnRetry,
): Promise<Backend> {
  const config = parseUrl(await importPeer<Mysql2>('mysql2', 'mysql:// URLs'), url);
  return await openWith((...args) => connect(config, ...args), options, onRetry);
}

export function openWith(
  connect: Connect,
  options: RowOptions,
  onRetry?: OnRetry,
): Promise<Backend> {
  const connection = new MysqlConnection(connect, options.clock ?? systemClock);
  return openRows(new MysqlRows(connection), options, onRetry);
}

/** The errors leave out the URL and the driver's message, because both may contain the password. */
function parseUrl({ ConnectionConfig }: Mysql2, url: string): object {
  let config: { readonly database?: string };
  try {
    config = new ConnectionConfig(url);
  } catch {
    throw invalidArgument(
      "Can't parse the MySQL URL. Check its parameters, and percent-encode / # ? and % in the password.",
    );
  }
  if (config.database) return config;
  throw invalidArgument('The MySQL URL must name a database, as in mysql://user@host/shop.');
}
