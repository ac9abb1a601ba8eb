/** The directory that a URL names: `file:./path`, `file:/path`, `file:///path`, or a plain path. */
import { resolve } from 'node:path';
import { toPath } from '../base/node/directories.ts';
import { invalidArgument } from '../model/errors.ts';

const SERVER_ADDRESS = /^([^/\\]+:\d+|localhost|\d+(\.\d+){3})$/;
/** A variable without a value, a connection string of PostgreSQL, or a scheme without its colon. */
const MISTAKEN_SETTING = /^(undefined$|null$|\$|\w+=|\w+\/\/)/;

export function pathOf(url: string): string {
  if (SERVER_ADDRESS.test(url)) {
    throw invalidArgument(
      `${url} looks like the address of a server; write etcd://${url}, or ./${url} for a directory`,
    );
  }
  // Treated as a path, such a URL would give each machine its own store. The message omits the URL, because
  // it may contain a password.
  if (!/^file:/i.test(url) && /^["'\s]|:\/\//.test(url)) {
    throw invalidArgument(
      'the URL of the authority begins with a quote, a space or other text before its scheme: remove it',
    );
  }
  if (MISTAKEN_SETTING.test(url)) {
    throw invalidArgument(
      'the URL of the authority has no scheme, or is a variable that was not replaced: write postgres://…, etcd://…, or ./path for a directory',
    );
  }
  if (url === ':memory:') {
    throw invalidArgument('for a store in memory, write memory:');
  }
  if (url.startsWith('~')) {
    throw invalidArgument(`only a shell replaces the ~ in ${url}; write the whole path`);
  }
  let path = '';
  let why = 'write file:./path';
  try {
    path = toPath(url);
  } catch (error) {
    why = (error as Error).message;
  }
  if (path === '' || path.startsWith('//')) {
    throw invalidArgument(`${url} names no directory: ${why}`);
  }
  return resolve(path);
}
