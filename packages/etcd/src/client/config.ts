/** Defines the client's options and parses etcd URLs. */

import { unescape as decode } from 'node:querystring';
import type { ConnectionOptions as TlsOptions } from 'node:tls';
import { type EtcdOptions, HoldfastError } from 'holdfast';
import { invalidArgument, type OnRetry } from 'holdfast/backend';
import { checkOptions, clientTls, type OptionNames } from 'holdfast/internal';

export interface Endpoint {
  readonly host: string;
  readonly port: number;
  /** The path of a Unix socket to use instead of the host and port. */
  readonly path?: string;
}

export const URL_OPTIONS: OptionNames<EtcdOptions> = {
  clock: true,
  random: true,
  signal: true,
  tls: true,
  user: 'string',
  password: 'string',
  attemptTimeout: true,
  callTimeout: true,
  tracer: true,
  onWarning: 'function',
  watchBytesMax: 'number',
  operationsMax: 'number',
  requestBytesMax: 'number',
};

export interface EtcdConfig extends EtcdOptions {
  readonly endpoints: readonly Endpoint[];
  /** Called with the error of each failed attempt that will be retried. */
  readonly onRetry?: OnRetry | undefined;
}

const DEFAULT_PORT = 2379;

/**
 * Parses an etcd URL in one of these forms:
 *
 * - `etcd://user:secret@a:2379,b,c:2381`
 * - `etcds://a?ca=FILE&cert=FILE&key=FILE` for TLS
 * - `etcd+unix:/path` for a Unix socket
 *
 * If the URL has a user but no password, we use `HOLDFAST_PASSWORD`, which keeps the password out
 * of command lines.
 */
export function parseEtcdUrl(url: string, options: EtcdOptions = {}): EtcdConfig {
  checkOptions(options, URL_OPTIONS);
  if (url.startsWith('etcd+unix:')) {
    // On Windows, Node.js would report a misleading error about permissions or a missing file.
    if (process.platform === 'win32') {
      throw new HoldfastError(
        'unsupported',
        "Unix sockets aren't supported on Windows. Use HOST:PORT instead.",
      );
    }
    const path = url.slice('etcd+unix:'.length);
    return { ...options, endpoints: [{ host: 'localhost', port: DEFAULT_PORT, path }] };
  }
  const match = /^(etcds?):\/\/(?:([^/?]*)@)?([^/?#@]+)\/?(\?.*)?$/.exec(url);
  if (!match) {
    throw invalidArgument(
      `${JSON.stringify(url.replace(/\/\/.*@/s, '//…@'))} is not an etcd URL. Use etcd://host:2379 or etcd://a:2379,b:2379,c:2379. If the password contains a slash, encode it as %2F.`,
    );
  }
  const [, scheme, credentials, hosts = '', query] = match;
  if (query && scheme === 'etcd') {
    throw invalidArgument(
      'Only etcds:// URLs accept query parameters. If the password contains a "?", encode it as %3F.',
    );
  }
  const [user, password] = (credentials ?? '').split(/:(.*)/s, 2).map((part) => decode(part));
  return {
    ...options,
    ...(user ? { user, password: password ?? process.env.HOLDFAST_PASSWORD ?? '' } : {}),
    ...(scheme === 'etcds' ? { tls: readTls(query, options.tls) } : {}),
    endpoints: hosts.split(',').map(parseEndpoint),
  };
}

function readTls(query: string | undefined, given: TlsOptions | undefined): TlsOptions {
  try {
    return clientTls(new URLSearchParams(query), given);
  } catch (error) {
    throw invalidArgument(`Can't use the TLS files named in the URL: ${(error as Error).message}`);
  }
}

function parseEndpoint(text: string): Endpoint {
  const match = /^(\[[0-9a-fA-F:]+\]|[^:[\]]+)(?::(\d{1,5}))?$/.exec(text);
  const port = Number(match?.[2] ?? DEFAULT_PORT);
  const host = match?.[1]?.replace(/^\[|\]$/g, '');
  if (!host || port < 1 || port > 65_535) {
    throw invalidArgument(
      `${JSON.stringify(text)} is not a valid endpoint. Use the form host:port.`,
    );
  }
  return { host, port };
}

/** Formats an endpoint as `host:port`, with brackets around an IPv6 address. */
export function authorityOf({ host, port }: Endpoint): string {
  return `${host.includes(':') ? `[${host}]` : host}:${port}`;
}

/**
 * Returns whether this client identifies itself to etcd, in which case etcd may deny it some keys.
 */
export function hasRestrictedRights({ user, tls }: EtcdConfig): boolean {
  return user !== undefined || tls?.cert !== undefined || tls?.pfx !== undefined;
}
