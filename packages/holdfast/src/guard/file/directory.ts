/**
 * Changes a directory's files and their high-water marks in one atomic step.
 *
 * A commit first records an *intent*, which is a durable list of its changes. There are five steps,
 * and the process can crash between any two:
 *
 * 1. Write and sync the new contents in a staging folder next to the data.
 * 2. Take the mark table's process lock, and finish any intent that a crashed process left. Check
 *    the token, hard-link the files that will change, and store the mark *and* the intent. The
 *    commit is now durable.
 * 3. Apply the intent to the files and sync them. If a change fails, use the links to roll them all
 *    back.
 * 4. Remove the intent, and then the staged files and links.
 * 5. Release the lock.
 *
 * This way, two processes never apply intents at the same time, and after a crash the next process
 * finishes the commit. Every change is safe to reapply, even after a rollback. The mark is stored
 * before any file changes.
 *
 * A single rename or delete is already atomic, so it doesn't need an intent unless it also uses up
 * a single-use token.
 */
import { accessSync, constants, existsSync, lstatSync, type Stats } from 'node:fs';
import { open, readFile, rename } from 'node:fs/promises';
import { join } from 'node:path';
import { EMPTY } from '../../base/bytes.ts';
import type { Clock } from '../../base/clock.ts';
import { isBusy, retryWhileBusy } from '../../base/node/busy-file.ts';
import { diskAdvice } from '../../base/node/disk-advice.ts';
import { systemRandom } from '../../base/node/system.ts';
import type { Duration } from '../../model/duration.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import type { TokenRule } from '../fence.ts';
import { type DeclaredLock, ensureSameLock, lockOfPath } from '../grants/declared-lock.ts';
import type { GrantVerifier } from '../grants/grant-verifier.ts';
import { hasLockForEach } from '../grants/guard-options.ts';
import type { VerifiedGrant } from '../grants/verified-grant.ts';
import { type Access, fenceAccess, type MarkVerdict } from '../marks/mark.ts';
import { FileMarks, restoreMark, type StoredMark, storedMark } from '../marks/mark-store.ts';
import { MarkTable, type TableTransaction } from '../marks/mark-table.ts';
import { checkName, type FileChange, foldCase, PRIVATE } from './changes.ts';
import { StagingFolder } from './staging.ts';

const INTENT = 'intent';
/** The key of the declared lock. */
const LOCK = 'lock';
const { O_WRONLY, O_CREAT, O_NOFOLLOW } = constants;
/** Omits `O_APPEND`, because Windows won't truncate a file that was opened with it. */
const APPEND_FLAGS = O_WRONLY | O_CREAT | O_NOFOLLOW;

/** One change in a stored intent. */
interface Action {
  readonly type: FileChange['type'];
  readonly path: string;
  /** The name of the new content in the staging folder. */
  readonly staged: string;
  /** The file's size before the commit. Missing if the file didn't exist. */
  readonly size?: number;
}

interface Intent {
  readonly actions: readonly Action[];
  /**
   * The marks to restore on rollback. They keep older holders fenced off, but leave a single-use
   * token unused.
   */
  readonly unused: readonly StoredMark[];
}

export type FileStep = 'staged' | 'marked' | 'applying' | 'applied' | 'cleared';

interface DirectoryOptions {
  readonly declared: DeclaredLock;
  readonly verifier: GrantVerifier;
  readonly markRetention?: Duration | undefined;
  readonly onStep?: ((step: FileStep) => void) | undefined;
}

interface Commit {
  readonly grants: readonly VerifiedGrant[];
  readonly changes: readonly FileChange[];
  readonly rule: TokenRule;
}

export class GuardedDirectory {
  readonly root: string;
  readonly clock: Clock;
  readonly #staging: StagingFolder;
  readonly #table: MarkTable;
  readonly #verifier: GrantVerifier;
  readonly #marks: FileMarks;
  readonly #ignoresCase: boolean;
  readonly #lock: DeclaredLock;
  readonly #onStep: (step: FileStep) => void;

  private constructor(table: MarkTable, staging: StagingFolder, options: DirectoryOptions) {
    this.root = staging.root;
    this.#staging = staging;
    this.#table = table;
    this.#marks = new FileMarks(table, options);
    this.#lock = options.declared;
    this.#ignoresCase = existsSync(join(this.root, PRIVATE.toUpperCase()));
    this.#verifier = options.verifier;
    this.clock = options.verifier.clock;
    this.#onStep = options.onStep ?? (() => {});
  }

  static async open(path: string | URL, options: DirectoryOptions): Promise<GuardedDirectory> {
    const staging = await StagingFolder.open(path, systemRandom);
    let directory: GuardedDirectory | undefined;
    try {
      const table = MarkTable.open(join(staging.root, PRIVATE, 'marks'), options.verifier.clock);
      directory = new GuardedDirectory(table, staging, options);
      await directory.#recover();
      return directory;
    } catch (error) {
      await (directory ?? staging).close();
      throw error;
    }
  }

  /**
   * Fences off older holders, and finishes any stored commit that one of them left behind in a
   * crash.
   */
  async fence(grants: readonly VerifiedGrant[]): Promise<void> {
    await Promise.all(grants.map((grant) => this.#fenceOne(grant)));
    await this.#settle();
  }

  /** Reads a file, and fails if a newer holder fenced this one off before the read finished. */
  async read(grant: VerifiedGrant, path: string): Promise<Buffer | undefined> {
    await this.#settle();
    const data = await readFile(join(this.root, path)).catch((cause) => {
      if (cause.code === 'ENOENT') return undefined;
      throw fileError(cause, path);
    });
    await this.#fenceOne(grant);
    return data;
  }

  /** `signal` cancels the wait for other commits. */
  async commit(commit: Commit, signal: AbortSignal | undefined): Promise<void> {
    const { changes, rule } = commit;
    const isAtomic = changes.length === 1 && changes[0]!.type !== 'append' && rule === 'reusable';
    const staged = await this.#stageAll(changes, isAtomic);
    try {
      this.#onStep('staged');
      await this.#table.transact(async (table) => {
        await this.#finishIntent(table);
        if (isAtomic) await this.#commitAtOnce(table, commit, staged[0]!);
        else await this.#commitByIntent(table, commit, staged);
      }, signal);
    } catch (error) {
      // If the outcome is unknown, keep the staged files, because a stored intent may need them.
      if (isAtomic || !HoldfastError.is(error) || error.outcome === 'rejected')
        this.#staging.remove(staged);
      throw error;
    }
    this.#onStep('cleared');
  }

  async #commitAtOnce(
    table: TableTransaction,
    { grants, changes, rule }: Commit,
    staged: string,
  ): Promise<void> {
    this.#raise(table, grants, rule);
    const { type, path } = await this.#plan(changes[0]!, staged, { canUndo: false });
    await table.store();
    this.#onStep('marked');
    const target = join(this.root, path);
    try {
      if (type === 'write')
        await retryWhileBusy(() => rename(this.#staging.pathOf(staged), target));
      else await retryWhileBusy(() => this.#staging.delete(target));
    } catch (cause) {
      throw notReplaced(cause, path);
    }
    this.#onStep('applying');
    const failure = await failureOf(this.root, () => this.#staging.syncRoot());
    if (failure) throw withOutcome(failure, 'unknown');
    this.#onStep('applied');
  }

  async #commitByIntent(
    table: TableTransaction,
    { grants, changes, rule }: Commit,
    staged: readonly string[],
  ): Promise<void> {
    const unused = rule === 'single-use' ? this.#raise(table, grants, 'fence') : [];
    this.#raise(table, grants, rule);
    const actions: Action[] = [];
    for (const [i, change] of changes.entries()) {
      actions.push(await this.#plan(change, staged[i]!, { canUndo: true }));
    }
    if (actions.length > 0) table.put(INTENT, { actions, unused } satisfies Intent);
    await table.store();
    // The commit is now durable. Either this process or the next one will apply it.
    let failure: HoldfastError | undefined;
    try {
      this.#onStep('marked');
      failure = await this.#finishIntent(table);
    } catch (error) {
      throw notFinished(error);
    }
    if (failure) throw failure;
  }

  async close(): Promise<void> {
    await this.#table.close();
    await this.#staging.close();
  }

  /**
   * Returns a file's lock. Throws `invalid-argument` unless the path is for a regular file directly
   * in the directory.
   */
  lockOf(path: string): DeclaredLock {
    this.#statOf(path);
    // Require one spelling on a case-insensitive disk, or the same file could have two locks.
    if (this.#ignoresCase && hasLockForEach(this.#lock) && path !== foldCase(path)) {
      const text = `This disk ignores case, so ${path} and ${foldCase(path)} are the same file. Use the name ${foldCase(path)}.`;
      throw invalidArgument(text);
    }
    return { ...this.#lock, lock: lockOfPath(this.#lock, path) };
  }

  /**
   * Returns `undefined` if the file doesn't exist. Symbolic links are rejected, because the target
   * could have a different lock.
   */
  #statOf(path: string): Stats | undefined {
    checkName(path);
    try {
      const present = lstatSync(join(this.root, path), { throwIfNoEntry: false });
      if (!present || present.isFile()) return present;
    } catch (cause) {
      throw fileError(cause, path);
    }
    const text = `${path} is a link, directory, or device. The guard only supports regular files.`;
    throw invalidArgument(text);
  }

  /** Finishes a stored intent. If there isn't one, this doesn't need the lock. */
  async #settle(): Promise<void> {
    if (!(await this.#table.read((table) => table.get(INTENT)))) return;
    await this.#table.transact((table) => this.#finishIntent(table));
  }

  async #fenceOne(grant: VerifiedGrant): Promise<void> {
    const verdict = await this.#marks.raise(grant, fenceAccess(grant), this.clock.wall());
    this.#ensureAccepted(verdict, grant);
  }

  #ensureAccepted({ accepted, mark }: MarkVerdict, grant: VerifiedGrant): void {
    if (!accepted) throw this.#verifier.reportRejected(grant, mark);
  }

  /** Advances the marks and returns them. */
  #raise(
    table: TableTransaction,
    grants: readonly VerifiedGrant[],
    access: Access,
  ): readonly StoredMark[] {
    return grants.map((grant) => {
      const verdict = this.#marks.raiseIn(table, grant, { access, atMs: this.clock.wall() });
      this.#ensureAccepted(verdict, grant);
      return storedMark(grant.resource, verdict.mark);
    });
  }

  /** Stages the new contents. Returns a name for each change. */
  async #stageAll(changes: readonly FileChange[], isAtomic: boolean): Promise<readonly string[]> {
    const staged = changes.map(() => this.#staging.freshName());
    try {
      for (const [i, change] of changes.entries()) {
        if (change.type !== 'delete') await this.#staging.write(staged[i]!, change.data);
      }
      // The staged names only have to survive a crash if an intent refers to them.
      if (!isAtomic && changes.some(({ type }) => type !== 'delete')) await this.#staging.sync();
      return staged;
    } catch (cause) {
      this.#staging.remove(staged);
      const text = `Couldn't store the new content: ${diskAdvice(cause)}`;
      throw new HoldfastError('storage-failed', text, { cause });
    }
  }

  /** Prepares a change. With `canUndo`, it also keeps a hard link to the current file. */
  async #plan(
    { type, path }: FileChange,
    staged: string,
    { canUndo }: { readonly canUndo: boolean },
  ): Promise<Action> {
    if (type !== 'delete' && !this.#staging.has(staged)) {
      const text =
        'The staged content was removed before the commit, so nothing was changed. Try again.';
      throw new HoldfastError('unavailable', text);
    }
    const present = this.#statOf(path);
    if (!present) return { type, path, staged };
    const target = join(this.root, path);
    try {
      accessSync(target, constants.W_OK);
      if (canUndo) this.#staging.keep(staged, target);
      if (type === 'write') await this.#staging.copyPermissions(staged, present);
    } catch (cause) {
      throw notReplaced(cause, path);
    }
    return { type, path, staged, size: present.size };
  }

  /**
   * Applies the stored intent, if there is one. If that fails, rolls it back and returns the error.
   * Throws `corrupt` if staged content is missing, and `storage-failed` if the rollback fails too.
   */
  async #finishIntent(table: TableTransaction): Promise<HoldfastError | undefined> {
    const intent = table.get(INTENT) as Intent | undefined;
    if (!intent) return undefined;
    const { actions, unused } = intent;
    const lost = actions.find(
      ({ type, staged }) => type !== 'delete' && !this.#staging.has(staged),
    );
    if (lost) throw contentLost(lost.path, this.#staging.pathOf(lost.staged));
    const failure = await this.#changeFiles(actions, (action, target) =>
      this.#apply(action, target),
    );
    if (failure) {
      const second = await this.#changeFiles(actions, (action, target) =>
        this.#undo(action, target),
      );
      if (second) throw blocked(this.root, failure, second);
      for (const mark of unused) restoreMark(table, mark);
    }
    this.#onStep('applied');
    table.remove(INTENT);
    await table.store();
    this.#staging.remove(actions.map(({ staged }) => staged));
    return failure;
  }

  /** Changes files until one fails, and returns its error. */
  async #changeFiles(
    actions: readonly Action[],
    change: (action: Action, target: string) => Promise<void>,
  ): Promise<HoldfastError | undefined> {
    for (const action of actions) {
      this.#onStep('applying');
      const target = join(this.root, action.path);
      const failure = await failureOf(action.path, () =>
        retryWhileBusy(() => change(action, target)),
      );
      if (failure) return failure;
    }
    return await failureOf(this.root, () => this.#staging.syncRoot());
  }

  async #apply({ type, staged, size = 0 }: Action, target: string): Promise<void> {
    if (type === 'delete') this.#staging.delete(target);
    else if (type === 'write') this.#staging.install(staged, target);
    else await append(target, size, await readFile(this.#staging.pathOf(staged)));
  }

  /** Safe to call for a change that was never applied. */
  async #undo({ type, staged, size }: Action, target: string): Promise<void> {
    const present = lstatSync(target, { throwIfNoEntry: false });
    if (size === undefined) {
      if (present?.isFile()) this.#staging.delete(target);
    } else if (type !== 'append') this.#staging.restore(staged, target);
    else if (present?.size !== size) await append(target, size, EMPTY);
  }

  /**
   * Finishes a crashed process's commit, and removes files staged by processes that have exited.
   */
  async #recover(): Promise<void> {
    const abandoned = await this.#staging.abandoned();
    await this.#table.transact(async (table) => {
      const declared = table.get(LOCK);
      if (declared) ensureSameLock(declared, this.#lock, this.root);
      else table.put(LOCK, this.#lock);
      await this.#finishIntent(table);
      // A commit checks for its staged files inside its own transaction, so removing them here is
      // safe even if their process turns out to be alive.
      this.#staging.remove(abandoned);
    });
  }
}

/** Truncates the file to `size` bytes, and then appends `data`. */
async function append(target: string, size: number, data: Uint8Array): Promise<void> {
  const file = await open(target, APPEND_FLAGS, 0o644);
  try {
    await file.truncate(size);
    for (let done = 0; done < data.length;) {
      done += (await file.write(data, done, data.length - done, size + done)).bytesWritten;
    }
    await file.sync();
  } finally {
    await file.close();
  }
}

async function failureOf(
  path: string,
  change: () => Promise<void>,
): Promise<HoldfastError | undefined> {
  try {
    await change();
    return undefined;
  } catch (cause) {
    const text = `Couldn't change ${path}: ${diskAdvice(cause)}`;
    return new HoldfastError('storage-failed', text, { cause });
  }
}

function contentLost(path: string, staged: string): HoldfastError {
  const text = `The new content of ${path} is missing (${staged}). Stop every process that holds a lock on this directory, and then restore it from a backup.`;
  return new HoldfastError('corrupt', text);
}

/** An intent that can't be applied or rolled back blocks all further commits. */
function blocked(root: string, failure: HoldfastError, second: HoldfastError): HoldfastError {
  const text = `An earlier commit is half applied and can't be rolled back. Holdfast will try again the next time ${root} is used. If you can't fix the cause, stop every process that holds a lock on the directory, compare its files with a backup, and delete ${join(root, PRIVATE)}. The commit failed with "${failure.message}", and the rollback failed with "${second.message}".`;
  return new HoldfastError('storage-failed', text, { cause: second });
}

function notFinished(cause: unknown): HoldfastError {
  const text = `The changes are stored, but not all of them were applied. They'll be applied or rolled back the next time the directory is used. Cause: ${cause}`;
  return new HoldfastError('storage-failed', text, { cause, outcome: 'unknown' });
}

function notReplaced(cause: unknown, path: string): HoldfastError {
  const { code = '' } = cause as NodeJS.ErrnoException;
  if (isBusy(cause) || !['EXDEV', 'EPERM', 'EBUSY'].includes(code)) return fileError(cause, path);
  const text = `${path} can't be replaced, because it's append-only, mounted as a single file, or owned by another user.`;
  return new HoldfastError('invalid-argument', text, { cause });
}

function fileError(cause: unknown, path: string): HoldfastError {
  return new HoldfastError('storage-failed', `Can't access ${path}: ${diskAdvice(cause)}`, {
    cause,
  });
}
