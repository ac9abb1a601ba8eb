/** Options and helpers for the commands that use locks as a client. */

import { homedir } from 'node:os';
import { join, resolve } from 'node:path';
import { connect, type LockClient, type LockClientOptions } from '../client/client.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { pathOf } from '../storage/directory-url.ts';
import { printInBackground, printMessage } from './output.ts';
import { isDatabaseServer, isDirectory, isPostgres } from './stores.ts';

/**
 * The CLI's default TTL is longer than the library's, because a heavy command can delay renewals.
 */
const TTL = '30s';
export const TTL_OPTION = [
  '--ttl <duration>',
  'Time until the lock expires if this machine fails',
  TTL,
] as const;
/**
 * A generous drift margin, so that even a busy machine kills the command before the lock changes
 * hands.
 */
const DRIFT = 0.1;

/**
 * How long to keep retrying a directory that another process owns. The owner may be busy, but a
 * retry eventually succeeds.
 */
const DIRECTORY_WAIT = '10m';

/** The timeout for services, which may start before their server does after a power outage. */
export const WAIT_FOREVER = '3650d';

export interface ClientValues {
  readonly url?: string | undefined;
  readonly ttl?: string | undefined;
  readonly try?: boolean | undefined;
  readonly waitTimeout?: string | undefined;
}

/** Connects a client that reports long waits and problems on standard error. */
export function openClient(
  values: ClientValues,
  options: LockClientOptions = {},
  open: (url: string, options: LockClientOptions) => Promise<LockClient> = connect,
): Promise<LockClient> {
  const url = urlOf(values);
  if (/^memory:/i.test(url)) {
    const text = `${url} isn't shared with other processes, so its locks wouldn't protect anything. Use a directory, your database, Redis, or etcd.`;
    return Promise.reject(invalidArgument(text));
  }
  const waitTimeout = values.waitTimeout ?? (isDirectory(url) ? DIRECTORY_WAIT : undefined);
  return open(url, {
    ttl: values.ttl ?? TTL,
    waitTimeout: values.try ? undefined : waitTimeout,
    drift: DRIFT,
    // Commands always close their client before they exit, even if a serverless function spawned
    // them.
    serverless: false,
    log: (level, message, { isAboutSetup }) => {
      // Setup warnings would be noisy for a command that runs every minute, so we leave them to
      // `holdfast doctor`.
      if (level !== 'debug' && !isAboutSetup) printInBackground(`holdfast: ${message}`);
    },
    ...options,
  });
}

/**
 * Connects a client for commands that only need a lock or an election. These also work with
 * Kubernetes Leases.
 */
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

/**
 * Connects a client for read-only commands. It doesn't create a missing directory, because the path
 * may be a typo.
 */
export function openToRead(
  values: ClientValues,
  options: LockClientOptions = {},
): Promise<LockClient> {
  const url = values.url ?? process.env.HOLDFAST_URL;
  const isNamed = url !== undefined && isDirectory(url);
  const backend = isNamed ? { ...options.backend, create: false } : options.backend;
  return openClient(values, { ...options, backend });
}

/**
 * Connects a client for diagnostics. It never creates a directory or a schema, and it accepts a
 * server that has `fsync` off. Throws `not-found` if the store doesn't exist.
 */
export function openExisting(
  values: ClientValues & { readonly url: string },
  options: LockClientOptions = {},
): Promise<LockClient> {
  const backend = {
    ...options.backend,
    ...(isDatabaseServer(values.url) && { create: false }),
    ...(isPostgres(values.url) && { allowUnsafe: true }),
  };
  return openToRead(values, { ...options, backend });
}

/** Returns the lock backend's URL, or the user's default directory. */
export function urlOf({ url = process.env.HOLDFAST_URL }: ClientValues): string {
  return url ?? userDirectory();
}

/**
 * Warns if a command that's meant for several machines uses the default directory, since every
 * machine would then run the job.
 */
export function warnIfLocal({ url = process.env.HOLDFAST_URL }: ClientValues): void {
  if (url !== undefined) return;
  const text = "These locks only cover this user's processes on this machine.";
  printMessage(`holdfast: ${text} To coordinate several machines, set --url or HOLDFAST_URL.`);
}

/** Makes child processes use the same lock backend, even from a different working directory. */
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

/**
 * Returns the default lock directory. It doesn't depend on the working directory, so cron jobs and
 * shell commands share the same locks.
 */
function userDirectory(): string {
  try {
    return join(process.env.XDG_STATE_HOME || join(homedir(), '.local', 'state'), 'holdfast');
  } catch (cause) {
    const text = 'This user has no home directory to store locks in. Set --url or HOLDFAST_URL.';
    throw new HoldfastError('invalid-argument', text, { cause });
  }
}
