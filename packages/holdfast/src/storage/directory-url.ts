/**
 * Resolves a directory URL to a path. Accepts `file:./path`, `file:/path`, `file:///path`,
 * `./path`, `../path`, or an absolute path.
 */
import { isAbsolute, resolve } from 'node:path';
import { toPath } from '../base/node/directories.ts';
import { invalidArgument } from '../model/errors.ts';

export function pathOf(url: string): string {
  // Reject anything ambiguous. If we treated a host name or a bad setting as a path, each machine
  // would silently get its own separate locks.
  if (!/^(file:|\.\.?([/\\]|$))/i.test(url) && !isAbsolute(url)) {
    throw invalidArgument(adviceFor(url));
  }
  let path = '';
  let why = 'use the format file:./path';
  try {
    path = toPath(url);
  } catch (error) {
    why = (error as Error).message;
  }
  if (path === '' || path.startsWith('//')) {
    throw invalidArgument(`${url} isn't a valid directory URL: ${why}`);
  }
  return resolve(path);
}

function adviceFor(url: string): string {
  if (url === ':memory:')
    return '":memory:" isn\'t a valid backend URL. For an in-memory store, use "memory:".';
  if (url.startsWith('~'))
    return `Holdfast doesn't expand the ~ in ${url}. Use the full path instead.`;
  if (/^([\w.-]+|\[[\w:]+\])(:\d+)?$/.test(url)) {
    return `${url} has no scheme. Use etcd://${url} or postgres://${url} for a server, or ./${url} for a directory.`;
  }
  // These messages leave out the URL, because it may contain a password.
  return /^["'\s]|:\/\//.test(url)
    ? 'The backend URL has a quote, a space, or other text before its scheme. Remove the extra characters.'
    : 'The backend URL has no scheme. Use file:./path or ./path for a directory, or postgres://… or etcd://… for a server.';
}
