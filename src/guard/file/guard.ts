/**
 * The plain files of one folder, which the processes of one machine change only with a current grant of the lock that
 * protects them. Every program can read the files. Folders in it are not covered: each can have a guard of its own.
 *
 * A commit has five steps, and the process may crash between any two:
 *   1. Write and sync the new contents in a staging folder beside the data.
 *   2. Take the process lock of the marks. Finish the intent of a crashed process, if there is one. Compare the token,
 *      link the files that will change, and store the mark *and* the intent. From here on the commit is durable.
 *   3. Apply the intent to the files, and sync them. If a change fails, undo all of them by means of the links.
 *   4. Remove the intent, and then the staged files and links.
 *   5. Release the lock.
 * So two processes never apply intents at the same time, and after a crash the next process finishes the commit.
 * Each change can be repeated, also after it was undone. The mark is stored before any file changes.
 */
import { accessSync, constants, existsSync, lstatSync, rmSync, type Stats } from 'node:fs';
import { open, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { syncDirectory } from '../../base/node/directories.ts';
import { diskAdvice } from '../../base/node/disk-advice.ts';
import { systemRandom } from '../../base/node/system.ts';
import type { Random } from '../../base/random.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import type { Token } from '../../model/token.ts';
import { checkRule, type TokenRule } from '../fence.ts';
import {
  type DeclaredLock,
  declaredLock,
  ensureSameLock,
  lockOfPath,
} from '../grants/declared-lock.ts';
import { GrantVerifier } from '../grants/grant-verifier.ts';
import { checkGuardOptions, type GuardOptions, hasLockForEach } from '../grants/guard-options.ts';
import type { PresentedGrant } from '../grants/presented-grant.ts';
import type { VerifiedGrant } from '../grants/verified-grant.ts';
import { type Access, compareWithMark, type MarkVerdict } from '../marks/mark.ts';
import { FileMarks, restoreMark, type StoredMark, storedMark } from '../marks/mark-store.ts';
import { MarkTable, type TableTransaction } from '../marks/mark-table.ts';
import { checkChanges, checkName, type FileChange, foldCase, PRIVATE } from './changes.ts';
import { type FileState, FileStates } from './file-states.ts';
import { StagingFolder } from './staging.ts';

const INTENT = 'intent';
/** The key of the declared lock. */
const LOCK = 'lock';
const { O_WRONLY, O_APPEND, O_CREAT, O_NOFOLLOW } = constants;
const APPEND_FLAGS = O_WRONLY | O_APPEND | O_CREAT | O_NOFOLLOW;

/** A change of the stored intent. */
interface Action {
  readonly type: FileChange['type'];
  readonly path: string;
  /** The name of the new content in the staging folder. */
  readonly staged: string;
  /** The length of the file before the commit. Absent if there was no file. */
  readonly size?: number;
  /**
   * The marks to restore if the changes are undone: older holders stay refused, and a single-use token stays unused.
   * Only the first action has them, because older versions read the intent as a list of actions.
   */
  readonly unused?: readonly StoredMark[];
}

export type FileStep = 'staged' | 'marked' | 'applying' | 'applied' | 'cleared';

export interface FencedDirectoryOptions extends GuardOptions {
  /**
   * The lock that protects a file: `orders/{name}`, where `{name}` is the file's name without its extension. Without
   * `{name}`, one lock protects the directory. The lock is stored, and every process must use the same.
   */
  readonly lock: string;
  readonly random?: Random | undefined;
  /** Called between the steps of a commit, so that a test can crash the process there. */
  readonly onStep?: ((step: FileStep) => void) | undefined;
}

export interface CommitOptions {
  /** With `single-use` each token may commit once. Default `reusable`. */
  readonly rule?: TokenRule | undefined;
}

type Data = Uint8Array | string;

export class FencedDirectory {
  readonly #root: string;
  readonly #staging: StagingFolder;
  readonly #table: MarkTable;
  readonly #verifier: GrantVerifier;
  readonly #marks: FileMarks;
  readonly #states: FileStates;
  readonly #ignoresCase: boolean;
  readonly #lock: DeclaredLock;
  readonly #onStep: (step: FileStep) => void;

  private constructor(table: MarkTable, staging: StagingFolder, options: FencedDirectoryOptions) {
    this.#root = staging.root;
    this.#staging = staging;
    this.#table = table;
    this.#marks = new FileMarks(table);
    this.#lock = declaredLock(options, this.#root);
    this.#ignoresCase = existsSync(join(this.#root, PRIVATE.toUpperCase()));
    this.#verifier = new GrantVerifier('file', options);
    this.#states = new FileStates(this.#root, this.#verifier.clock);
    this.#onStep = options.onStep ?? (() => {});
  }

  /**
   * Creates the directory if it is missing, and finishes the commit of a crashed process. Errors:
   * `resource-unsuitable` on file systems without reliable locks or links; `invalid-argument` when another lock
   * was declared.
   */
  static async open(path: string | URL, options: FencedDirectoryOptions): Promise<FencedDirectory> {
    declaredLock(options ?? {}, `${path}`);
    checkGuardOptions(options, { random: true, onStep: 'function' });
    const staging = await StagingFolder.open(path, options.random ?? systemRandom);
    let directory: FencedDirectory | undefined;
    try {
      const table = MarkTable.open(join(staging.root, PRIVATE, 'marks'));
      directory = new FencedDirectory(table, staging, options);
      await directory.#recover();
      return directory;
    } catch (error) {
      await (directory ?? staging).close();
      throw error;
    }
  }

  write(as: PresentedGrant, path: string, data: Data, options?: CommitOptions): Promise<void> {
    return this.commit(as, [{ type: 'write', path, data }], options);
  }

  append(as: PresentedGrant, path: string, data: Data, options?: CommitOptions): Promise<void> {
    return this.commit(as, [{ type: 'append', path, data }], options);
  }

  delete(as: PresentedGrant, path: string, options?: CommitOptions): Promise<void> {
    return this.commit(as, [{ type: 'delete', path }], options);
  }

  /**
   * Raises the mark and changes no file, so that older holders can no longer write. Call it before reading files
   * without the guard. If each file has its own lock, `path` names the file.
   */
  async admit(as: PresentedGrant, path?: string): Promise<void> {
    const grant = await this.#verify(as, this.#lockOf(path));
    await this.#commit([grant], [], grant.isReader ? 'read' : 'admit');
  }

  /**
   * Applies all changes or none. They are durable when the promise resolves. Errors: `stale`, `wrong-lock`,
   * `grant-lost`, `storage-failed`; `invalid-argument` for a path that is no plain file directly in the directory.
   */
  async commit(
    as: PresentedGrant,
    changes: readonly FileChange[],
    options: CommitOptions = {},
  ): Promise<void> {
    checkOptions(options, { rule: true });
    const rule = checkRule(options.rule);
    if (!Array.isArray(changes)) {
      const text =
        "commit(grant, changes): expected a list such as [{ type: 'write', path, data }]";
      throw invalidArgument(text);
    }
    // A copy, because the caller may reuse the list for its next commit.
    const own = changes.map((change) => ({ ...change }));
    checkChanges(own);
    // Without changes the grant is still checked.
    const paths = own.length > 0 ? own.map(({ path }) => path) : [undefined];
    const grants: VerifiedGrant[] = [];
    for (const lock of new Set(paths.map((path) => this.#lockOf(path)))) {
      grants.push(await this.#verify(as, lock));
    }
    await this.#commit(grants, own, rule);
  }

  async #commit(
    grants: readonly VerifiedGrant[],
    changes: readonly FileChange[],
    access: Access,
  ): Promise<void> {
    const atMs = this.#verifier.clock.wall();
    // Refuses most stale tokens before anything is staged. Step 2 decides.
    for (const grant of grants) {
      const mark = await this.#marks.mark(grant.resource);
      this.#ensureAdmitted(compareWithMark(mark, grant, access, atMs), grant);
    }
    const staged = await this.#stageAll(changes);
    let isStored = false;
    try {
      this.#onStep('staged');
      await this.#table.transact(async (table) => {
        await this.#finishIntent(table);
        const unused = access === 'single-use' ? this.#raise(table, grants, 'admit', atMs) : [];
        this.#raise(table, grants, access, atMs);
        const actions: Action[] = [];
        for (const [i, change] of changes.entries()) {
          actions.push(await this.#plan(change, staged[i]!));
        }
        const [first, ...others] = actions;
        if (first) table.put(INTENT, [{ ...first, unused }, ...others]);
        await table.store();
        // From here on this process or the next one applies the changes.
        isStored = true;
        this.#onStep('marked');
        const failure = await this.#finishIntent(table);
        isStored = false;
        if (failure) throw failure;
      });
    } catch (error) {
      if (isStored) throw notFinished(error);
      // If the outcome is unknown, the intent may be stored and need the staged files.
      if (!HoldfastError.is(error) || error.outcome === 'rejected') this.#staging.remove(staged);
      throw error;
    }
    this.#onStep('cleared');
    for (const grant of grants) this.#verifier.reportAdmitted(grant);
  }

  /**
   * Reads a file. With a grant, the read fails if a newer holder has written before it ends, and afterwards no older
   * holder can write. Such a read first finishes the commit of a crashed process.
   */
  async read(path: string, as?: PresentedGrant): Promise<Buffer> {
    const grant = as === undefined ? undefined : await this.#verify(as, this.#lockOf(path));
    if (grant) {
      await this.#admitReader(grant);
      if (await this.#table.read((table) => table.get(INTENT))) {
        await this.#table.transact((table) => this.#finishIntent(table));
      }
    }
    try {
      this.#statOf(path);
      return await readFile(join(this.#root, path));
    } catch (cause) {
      throw fileError(cause, path);
    } finally {
      if (grant) await this.#admitReader(grant);
    }
  }

  /**
   * The newest token that has written. If each file has its own lock, `path` names the file. Each permit of a semaphore has its own
   * mark: `slot` is the number of the permit.
   */
  async mark(path?: string, slot?: number): Promise<Token> {
    const name = this.#verifier.markOfResource(this.#lockOf(path), slot);
    return (await this.#marks.mark(name)).token;
  }

  /**
   * The size and hash of each file, taken between two commits. Commits wait until it returns. Only files that have
   * changed since the last call are read.
   */
  async state(): Promise<readonly FileState[]> {
    return await this.#table.transact(async (table) => {
      await this.#finishIntent(table);
      return await this.#states.read();
    });
  }

  async close(): Promise<void> {
    await this.#table.close();
    await this.#staging.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /** Without a path, the lock of the whole directory. */
  #lockOf(path?: string): string {
    if (path === undefined) return lockOfPath(this.#lock, '');
    this.#statOf(path);
    // Otherwise two spellings of the name of one file would have two locks.
    if (this.#ignoresCase && hasLockForEach(this.#lock) && path !== foldCase(path)) {
      const text = `this disk ignores case, so ${path} and ${foldCase(path)} are one file: use the latter name`;
      throw invalidArgument(text);
    }
    return lockOfPath(this.#lock, path);
  }

  /**
   * Returns undefined if there is no such file. A symbolic link is refused, because its target may have another lock.
   */
  #statOf(path: string): Stats | undefined {
    checkName(path);
    try {
      const present = lstatSync(join(this.#root, path), { throwIfNoEntry: false });
      if (!present || present.isFile()) return present;
    } catch (cause) {
      throw fileError(cause, path);
    }
    const text = `${path} is a link, a folder or a device: the guard changes plain files only`;
    throw invalidArgument(text);
  }

  /** Marks belong to locks, not to files. */
  #verify(as: PresentedGrant, lock: string): Promise<VerifiedGrant> {
    return this.#verifier.verify(as, lock, { lock });
  }

  async #admitReader(grant: VerifiedGrant): Promise<void> {
    const verdict = await this.#marks.raise(grant, 'read', this.#verifier.clock.wall());
    this.#ensureAdmitted(verdict, grant);
  }

  #ensureAdmitted({ admitted, mark }: MarkVerdict, grant: VerifiedGrant): void {
    if (!admitted) throw this.#verifier.reportRefused(grant, mark);
  }

  /** Returns the raised marks. */
  #raise(
    table: TableTransaction,
    grants: readonly VerifiedGrant[],
    access: Access,
    atMs: number,
  ): readonly StoredMark[] {
    return grants.map((grant) => {
      const verdict = this.#marks.raiseIn(table, grant, { access, atMs });
      this.#ensureAdmitted(verdict, grant);
      return storedMark(grant.resource, verdict.mark);
    });
  }

  /** Stages the new contents. Returns a name for each change. */
  async #stageAll(changes: readonly FileChange[]): Promise<readonly string[]> {
    const staged = changes.map(() => this.#staging.freshName());
    try {
      for (const [i, change] of changes.entries()) {
        if (change.type !== 'delete') await this.#staging.write(staged[i]!, change.data);
      }
      if (changes.some(({ type }) => type !== 'delete')) await this.#staging.sync();
      return staged;
    } catch (cause) {
      this.#staging.remove(staged);
      const text = `the new content could not be stored: ${diskAdvice(cause)}`;
      throw new HoldfastError('storage-failed', text, { cause });
    }
  }

  /** Keeps a link to the present file, with which the change can be undone. */
  async #plan({ type, path }: FileChange, staged: string): Promise<Action> {
    if (type !== 'delete' && !this.#staging.has(staged)) {
      const text =
        'the staged content was removed before the commit: nothing was changed, try again';
      throw new HoldfastError('unavailable', text);
    }
    const present = this.#statOf(path);
    if (!present) return { type, path, staged };
    const target = join(this.#root, path);
    try {
      accessSync(target, constants.W_OK);
      this.#staging.keep(staged, target);
      if (type === 'write') await this.#staging.copyPermissions(staged, present);
    } catch (cause) {
      if (!['EXDEV', 'EPERM'].includes((cause as NodeJS.ErrnoException).code ?? '')) {
        throw fileError(cause, path);
      }
      const text = `${path} cannot be replaced, because it is append-only, mounted as a single file, or of another user`;
      throw new HoldfastError('invalid-argument', text, { cause });
    }
    return { type, path, staged, size: present.size };
  }

  /**
   * Applies the stored intent, if there is one. If that fails, undoes it and returns the reason. Errors: `corrupt`, and
   * `storage-failed` when it can be neither applied nor undone.
   */
  async #finishIntent(table: TableTransaction): Promise<HoldfastError | undefined> {
    const actions = table.get(INTENT) as readonly Action[] | undefined;
    if (!actions) return undefined;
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
      if (second) throw blocked(this.#root, failure, second);
      for (const mark of actions[0]?.unused ?? []) restoreMark(table, mark);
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
      const target = join(this.#root, action.path);
      const failure = await failureOf(action.path, () => change(action, target));
      if (failure) return failure;
    }
    return await failureOf(this.#root, () => syncDirectory(this.#root));
  }

  async #apply({ type, staged, size = 0 }: Action, target: string): Promise<void> {
    if (type === 'delete') rmSync(target, { force: true });
    else if (type === 'write') this.#staging.install(staged, target);
    else await append(target, size, await readFile(this.#staging.pathOf(staged)));
  }

  /** Is safe to call for a change that was never applied. */
  async #undo({ type, staged, size }: Action, target: string): Promise<void> {
    const present = lstatSync(target, { throwIfNoEntry: false });
    if (size === undefined) {
      if (present?.isFile()) rmSync(target);
    } else if (type !== 'append') this.#staging.restore(staged, target);
    else if (present?.size !== size) await append(target, size, '');
  }

  /** Finishes the commit of a crashed process, and removes the staged files of processes that have ended. */
  async #recover(): Promise<void> {
    const abandoned = await this.#staging.abandoned();
    await this.#table.transact(async (table) => {
      const declared = table.get(LOCK);
      if (declared) ensureSameLock(declared, this.#lock, this.#root);
      else table.put(LOCK, this.#lock);
      await this.#finishIntent(table);
      // A commit checks its staged files within its own transaction. So it is safe to remove them here, even if
      // their process has not ended after all.
      this.#staging.remove(abandoned);
    });
  }
}

/** Truncates the file to `size` bytes, and then appends `data`. */
async function append(target: string, size: number, data: Data): Promise<void> {
  const file = await open(target, APPEND_FLAGS, 0o644);
  try {
    await file.truncate(size);
    await file.writeFile(data);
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
    const text = `${path} could not be changed: ${diskAdvice(cause)}`;
    return new HoldfastError('storage-failed', text, { cause });
  }
}

function contentLost(path: string, staged: string): HoldfastError {
  const text = `the new content of ${path} is missing (${staged}): end every process that holds a lock of it, then restore the directory from a backup`;
  return new HoldfastError('corrupt', text);
}

/** An intent that can be neither applied nor undone blocks all further commits. */
function blocked(root: string, failure: HoldfastError, second: HoldfastError): HoldfastError {
  const text = `an earlier commit is half applied (${failure.message}) and cannot be undone (${second.message}). The next use of ${root} tries again. If the cause cannot be removed, end every process that holds a lock of it, compare its files with a backup, and delete ${join(root, PRIVATE)}`;
  return new HoldfastError('storage-failed', text, { cause: second });
}

function notFinished(cause: unknown): HoldfastError {
  const text = `the changes are stored, but not all applied: ${cause}. The next use of the directory applies or undoes them`;
  return new HoldfastError('storage-failed', text, { cause, outcome: 'unknown' });
}

function fileError(cause: unknown, path: string): HoldfastError {
  if (HoldfastError.is(cause)) return cause;
  const missing = (cause as { code?: unknown }).code === 'ENOENT';
  return new HoldfastError(
    missing ? 'file-not-found' : 'storage-failed',
    missing ? `there is no file ${path}` : `cannot use ${path}: ${cause}`,
    { cause },
  );
}
