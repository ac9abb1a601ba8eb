/**
 * Guards the regular files in one directory, for processes on the same machine. Any program can
 * still read the files. Subdirectories aren't covered, but each can have its own guard.
 */
import { abortable } from '../../base/abort.ts';
import { abortAfter } from '../../base/clock.ts';
import { parseDuration } from '../../model/duration.ts';
import { abortError, invalidArgument } from '../../model/errors.ts';
import type { Fenceable } from '../../model/grant.ts';
import { declaredLock } from '../grants/declared-lock.ts';
import { GrantVerifier, pickGrant } from '../grants/grant-verifier.ts';
import {
  checkGuardOptions,
  type GuardOptions,
  matchesLock,
  type WitnessOption,
} from '../grants/guard-options.ts';
import type { LockGrant } from '../grants/verified-grant.ts';
import type { FenceOptions, Guard } from '../guard.ts';
import { type CallbackScope, createGuard, ruleOf, type WriteOptions } from '../handle.ts';
import { stillLocked } from '../marks/mark-table.ts';
import { checkChanges, type FileChange } from './changes.ts';
import { type FileStep, GuardedDirectory } from './directory.ts';

/**
 * A shorter `waitTimeout`, such as 0, would expire while waiting for a healthy process to commit.
 */
const WAIT_MS_MIN = 1_000;

export interface FileGuardOptions extends GuardOptions, WitnessOption {
  /**
   * Which lock protects each file, as a pattern like `orders/{name}`, where `{name}` is the file's
   * name without its extension. If you leave out `{name}`, one lock protects the whole directory.
   * This setting is stored, and every process must use the same value.
   */
  readonly lock: string;
  /** @internal Called between the steps of a commit, so that a test can stop the process there. */
  readonly onStep?: ((step: FileStep) => void) | undefined;
}

/**
 * Reads and writes the files that your lock protects. A change is durable once its promise
 * resolves.
 *
 * Methods can throw `stale-token`, `wrong-lock`, `lock-lost`, or `storage-failed`. They throw
 * `unavailable` while another process is paused in the middle of a commit.
 */
export interface Files {
  /** Reads a file, or returns `undefined` if it doesn't exist. */
  read(path: string): Promise<Buffer | undefined>;
  /** Replaces a file's contents atomically, unless the fencing token is stale. */
  write(path: string, data: Uint8Array | string, options?: WriteOptions): Promise<void>;
  /** Appends to a file, unless the fencing token is stale. */
  append(path: string, data: Uint8Array | string, options?: WriteOptions): Promise<void>;
  /** Deletes a file, unless the fencing token is stale. */
  delete(path: string, options?: WriteOptions): Promise<void>;
  /** Applies several writes, appends, and deletes together, all or nothing. */
  commit(changes: readonly FileChange[], options?: WriteOptions): Promise<void>;
}

export interface FileGuard extends Guard<Files>, Fenceable {}

/**
 * Protects the files in a directory from stale lock holders. Creates the directory if it's missing, and finishes any commit that
 * a crashed process left behind. Throws `unsupported` on file systems without reliable locks or links, and `invalid-argument` if
 * the directory is already guarded by a different lock.
 *
 * @example
 * const guard = await guardFiles('./data', { locks, lock: 'data' });
 * await guard.withLock('data', (files) => files.write('balance', '100'));
 */
export async function guardFiles(
  path: string | URL,
  options: FileGuardOptions,
): Promise<FileGuard> {
  const declared = declaredLock(options ?? {}, `${path}`);
  checkGuardOptions(options, { onStep: 'function', witnesses: true });
  const verifier = new GrantVerifier('file', options);
  const directory = await GuardedDirectory.open(path, { ...options, declared, verifier });
  const guard = createGuard<Files>(options, {
    async open(presented, scope, entry) {
      const all = await verifier.verify(presented, { lock: entry.lock });
      const grants = all.filter(({ lockName }) => matchesLock(declared.lock, lockName));
      await withinLimits(directory, entry, (signal) => abortable(directory.fence(grants), signal));
      for (const grant of grants) verifier.reportAccepted(grant);
      return createHandle(directory, grants, { scope, entry });
    },
    close: () => directory.close(),
  });
  return {
    ...guard,
    fence: (grant, entry) => guard.withFence(grant, () => {}, entry),
  };
}

function createHandle(
  directory: GuardedDirectory,
  grants: readonly LockGrant[],
  { scope, entry }: { readonly scope: CallbackScope; readonly entry: FenceOptions },
): Files {
  const grantFor = (path: string): LockGrant => pickGrant(grants, directory.lockOf(path));
  const commit: Files['commit'] = (wanted, options) =>
    scope.run(() => {
      const rule = ruleOf(options);
      if (!Array.isArray(wanted))
        throw invalidArgument("`commit` expects an array such as [{ type: 'write', path, data }].");
      // Copy the changes, because the caller may reuse the array for its next commit.
      const changes = wanted.map((change) => ({ ...change }));
      checkChanges(changes);
      const used =
        changes.length > 0 ? [...new Set(changes.map(({ path }) => grantFor(path)))] : grants;
      return withinLimits(directory, entry, (signal) =>
        directory.commit({ grants: used, changes, rule }, signal),
      );
    });
  return {
    read: (path) =>
      scope.run(() =>
        withinLimits(directory, entry, (signal) =>
          abortable(directory.read(grantFor(path), path), signal),
        ),
      ),
    write: (path, data, options) => commit([{ type: 'write', path, data }], options),
    append: (path, data, options) => commit([{ type: 'append', path, data }], options),
    delete: (path, options) => commit([{ type: 'delete', path }], options),
    commit,
  };
}

/**
 * Gives `call` a signal for the caller's `waitTimeout` and `signal`. The mark table also has its
 * own timeout.
 */
async function withinLimits<T>(
  { clock, root }: GuardedDirectory,
  { waitTimeout, signal }: FenceOptions,
  call: (signal: AbortSignal | undefined) => Promise<T>,
): Promise<T> {
  const waitMs =
    waitTimeout === undefined
      ? undefined
      : Math.max(WAIT_MS_MIN, parseDuration(waitTimeout, 'waitTimeout'));
  const limit =
    waitMs === undefined ? undefined : abortAfter(clock, waitMs, stillLocked(root, waitMs), signal);
  try {
    return await call(limit?.signal ?? signal);
  } catch (error) {
    throw signal?.aborted && error === signal.reason ? abortError(signal, 'rejected') : error;
  } finally {
    limit?.unlink();
  }
}
