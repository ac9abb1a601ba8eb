import type { AcquireOptions } from '../../client/acquire.ts';
import type { LockClient } from '../../client/client.ts';
import type { Grant } from '../../client/grant.ts';
import type { Duration } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { parseGrant } from '../../model/grant.ts';
import { Command } from '../command.ts';
import { URL_OPTION, wholeNumber } from '../options.ts';
import { printMessage } from '../output.ts';
import { enclosingGrants } from '../run/environment.ts';
import { readLocksNamed } from './list-locks.ts';

export const TRY_OPTION = ['--try', 'Give up immediately if the lock is held'] as const;
export const WAIT_OPTION = [
  '--wait-timeout <duration>',
  'Give up after waiting this long for the lock, such as 30s or 5m',
] as const;

/** Declares the lock, its kind, and how long to wait for it. */
export function lockCommand(name: string) {
  return new Command(name)
    .argument('<lock>')
    .option(...TRY_OPTION)
    .option(...WAIT_OPTION)
    .option(
      '--shared',
      'Acquire a read lock, which other --shared holders can hold at the same time',
    )
    .option('--exclusive', 'Acquire the write lock on a name that others use with --shared')
    .option(
      '--permits <n>',
      'Allow up to n holders at once (use the same n everywhere)',
      wholeNumber(1),
    )
    .option(...URL_OPTION);
}

type LockValues = Partial<ReturnType<typeof lockCommand>['values']>;

/** Acquires the kind of lock that the flags ask for. See `acquireWith`. */
export async function acquire(
  locks: LockClient,
  name: string,
  values: LockValues,
  signal: AbortSignal,
): Promise<Grant | undefined> {
  const acquireKind = chooseKind(locks, name, values);
  return await acquireWith(locks, name, values, (waitTimeout) =>
    acquireKind({ waitTimeout, signal }),
  );
}

/** Calls `take` with the timeout from `--try` or `--wait-timeout`. If `--try` finds the lock held, prints the holder and returns `undefined`. */
export async function acquireWith<T>(
  locks: LockClient,
  name: string,
  values: LockValues,
  take: (waitTimeout: Duration | undefined) => Promise<T>,
): Promise<T | undefined> {
  if (values.try && values.waitTimeout !== undefined)
    throw invalidArgument('Use only one of --try and --wait-timeout.');
  await ensureNotOwnLock(locks, name, values);
  try {
    return await take(values.try ? 0 : values.waitTimeout);
  } catch (error) {
    if (!values.try || !HoldfastError.is(error, 'not-acquired')) throw error;
    printMessage(`holdfast: ${error.message}`);
    return undefined;
  }
}

/**
 * Throws `deadlock` if this process is already running under the lock. `holdfast run` holds its
 * lock until its command exits, so a command that waited for the same lock would hang forever.
 */
export async function ensureNotOwnLock(
  locks: LockClient,
  name: string,
  { try: isTry, shared, permits }: LockValues = {},
): Promise<void> {
  if (isTry) return;
  const own = enclosingGrants()
    .map((text) => parseGrant(text))
    .filter(({ lock, mode }) => lock === name && !(shared && mode === 'read'))
    .filter(({ kind }) => !(kind === 'semaphore' && Number(permits) > 1));
  if (own.length === 0) return;
  // Ask the backend too, because a grant in the environment may be expired or from another backend.
  const holders = (await readLocksNamed(locks, name)).flatMap((queue) => queue.holders);
  if (!holders.some((lockRequest) => own.some(({ holder }) => holder === lockRequest.holder)))
    return;
  const text = `"${name}" would wait for itself, because this command is already running under that lock. Remove the inner lock or give it a different name.`;
  throw new HoldfastError('deadlock', text, { cycle: [name] });
}

function chooseKind(
  locks: LockClient,
  name: string,
  { shared, exclusive, permits }: LockValues,
): (options: AcquireOptions) => Promise<Grant> {
  if ([shared, exclusive, permits].filter(Boolean).length > 1)
    throw invalidArgument('Use only one of --shared, --exclusive, and --permits.');
  if (permits !== undefined) {
    const semaphore = locks.semaphore(name, permits);
    return (options) => semaphore.acquire(options);
  }
  if (!shared && !exclusive) return (options) => locks.acquire(name, options);
  const lock = locks.readWriteLock(name);
  return (options) => lock.acquire(shared ? 'read' : 'write', options);
}
