/** Options and helpers for the commands that use locks as a client. */

import { homedir } from 'node:os';
import { join, resolve } from 'node:path';
import { connect, type LockClient, type LockClientOptions } from '../client/client.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { pathOf } from '../storage/directory-url.ts';
import { printInBackground, printMessage } from './output.ts';
import { isDirectory, isPostgres } from './stores.ts';

/** Longer than the library's default, because commands can keep the machine so busy that renewals are late. */
const TTL = '30s';
export const TTL_OPTION = [
  '--ttl <duration>',
  'how long the lock stays taken if this machine fails',
  TTL,
] as const;
/** For the same reason, the command is killed well before another process can get the lock. */
const DRIFT = 0.1;

/** How long to retry a directory that another process owns. The owner may be busy, but a retry succeeds in the end. */
const DIRECTORY_WAIT = '10m';

/** For commands that run as services. After a power cut, their machine may start before the server. */
export const WAIT_FOREVER = '3650d';

export interface ClientValues {
  readonly url?: string | undefined;
  readonly ttl?: string | undefined;
  readonly try?: boolean | undefined;
  readonly waitTimeout?: string | undefined;
}

/** Reports long waits and problems on standard error. */
export function openClient(
  values: ClientValues,
  options: LockClientOptions = {},
  open: (url: string, options: LockClientOptions) => Promise<LockClient> = connect,
): Promise<LockClient> {
  const url = urlOf(values);
  if (/^memory:/i.test(url)) {
    const text = `${url} is not shared with any other process: give a directory or a server`;
    return Promise.reject(invalidArgument(text));
  }
  const waitTimeout = values.waitTimeout ?? (isDirectory(url) ? DIRECTORY_WAIT : undefined);
  return open(url, {
    ttl: values.ttl ?? TTL,
    waitTimeout: values.try ? undefined : waitTimeout,
    drift: DRIFT,
    // A command closes its client before it ends, also as the child of a function.
    serverless: false,
    log: (level, message, { isAboutSetup }) => {
      // A command may run every minute, so `holdfast doctor` reports the setup instead.
      if (level !== 'debug' && !isAboutSetup) printInBackground(`holdfast: ${message}`);
    },
    ...options,
  });
}

/** For commands that need only a lock or an election, which may also be a Lease of Kubernetes. */
export function openToLock(values: ClientValues, options: LockClientOptions): Promise<LockClient> {
  return openClient(
    values,
    options,
    /^kubernetes:/i.test(urlOf(values)) ? connectToLeases : connect,
  );
}

async function connectToLeases(url: string, options: LockClientOptions): Promise<LockClient> {
  const { connectCluster, parseClusterUrl } = await import('../integrations/kubernetes/connect.ts');
  return await connectCluster({ ...options, ...parseClusterUrl(url) });
}

/** For read-only commands. Does not create a missing directory, because its path may be mistyped. */
export function openToRead(
  values: ClientValues,
  options: LockClientOptions = {},
): Promise<LockClient> {
  const url = values.url ?? process.env.HOLDFAST_URL;
  const isNamed = url !== undefined && isDirectory(url);
  const backend = isNamed ? { ...options.backend, create: false } : options.backend;
  return openClient(values, { ...options, backend });
}

/** For diagnostics, which create no directory and no schema, and accept a server without `fsync`. Errors: `not-found`. */
export function openExisting(
  values: ClientValues & { readonly url: string },
  options: LockClientOptions = {},
): Promise<LockClient> {
  const backend = isPostgres(values.url)
    ? { ...options.backend, create: false, allowUnsafe: true }
    : options.backend;
  return openToRead(values, { ...options, backend });
}

/** Where the locks are. */
export function urlOf({ url = process.env.HOLDFAST_URL }: ClientValues): string {
  return url ?? userDirectory();
}

/** For commands that are meant for several machines. With the default directory, each machine would run the job. */
export function warnIfLocal({ url = process.env.HOLDFAST_URL }: ClientValues): void {
  if (url !== undefined) return;
  const text = 'only the processes of this user on this machine take turns';
  printMessage(`holdfast: ${text}; for several machines set --url or HOLDFAST_URL`);
}

/** Lets the commands that this process starts use the same locks, also in another working directory. */
export function exportUrlToChildren({ url = process.env.HOLDFAST_URL }: ClientValues): void {
  if (url) process.env.HOLDFAST_URL = isDirectory(url) ? pathOf(url) : withFullPaths(url);
}

function withFullPaths(url: string): string {
  const [, server, query] = /^(etcds:[^?]*)\?(.*)$/.exec(url) ?? [];
  if (!server) return url;
  const files = new URLSearchParams(query);
  for (const [name, path] of [...files]) files.set(name, resolve(path));
  return `${server}?${files}`;
}

/** Independent of the working directory, so that cron jobs and shell commands exclude each other. */
function userDirectory(): string {
  try {
    return join(process.env.XDG_STATE_HOME || join(homedir(), '.local', 'state'), 'holdfast');
  } catch (cause) {
    const text = 'this user has no home directory for the locks: set --url or HOLDFAST_URL';
    throw new HoldfastError('invalid-argument', text, { cause });
  }
}
