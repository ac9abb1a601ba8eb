/** The directory that a URL names: `file:./path`, `file:/path`, `file:///path`, `./path`, `../path` or an absolute path. */
import { isAbsolute, resolve } from 'node:path';
import { toPath } from '../base/node/directories.ts';
import { invalidArgument } from '../model/errors.ts';

export function pathOf(url: string): string {
  // Treated as a path, a host name or a mistaken setting would give each machine its own locks.
  if (!/^(file:|\.\.?([/\\]|$))/i.test(url) && !isAbsolute(url)) {
    throw invalidArgument(adviceFor(url));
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

function adviceFor(url: string): string {
  if (url === ':memory:') return 'for a store in memory, write memory:';
  if (url.startsWith('~')) return `only a shell replaces the ~ in ${url}; write the whole path`;
  if (/^([\w.-]+|\[[\w:]+\])(:\d+)?$/.test(url)) {
    return `${url} has no scheme: write etcd://${url} or postgres://${url} for a server, or ./${url} for a directory`;
  }
  // These messages omit the text, because it may contain a password.
  return /^["'\s]|:\/\//.test(url)
    ? 'the URL of the backend begins with a quote, a space or other text before its scheme: remove it'
    : 'the URL of the backend has no scheme: write file:./path or ./path for a directory, or postgres://… or etcd://…';
}
