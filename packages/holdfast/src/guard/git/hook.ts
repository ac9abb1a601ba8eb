/**
 * Decides for git whether branches may change.
 *
 * Git runs the hook when it has locked the branches, and changes them only after the hook has succeeded. So no other holder can
 * act between the mark and the change.
 */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { systemClock as clock } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import { GrantVerifier } from '../grants/grant-verifier.ts';
import { FileMarks } from '../marks/mark-store.ts';
import { MarkTable } from '../marks/mark-table.ts';
import { git } from './git.ts';

/** What git writes for a missing branch, and if the old value does not matter. */
const NONE = /^0+$/;

interface Update {
  readonly branch: string;
  readonly before: string;
  readonly after: string;
}

/** `input` is what git writes to the hook. Throws if a guarded branch may not change under `grant`. */
export async function checkUpdates(input: string, grant: string | undefined): Promise<void> {
  const directory = git('rev-parse', '--git-common-dir')!;
  const updates = findGuarded(directory, parseUpdates(input));
  if (grant || updates.some(({ isChange }) => isChange)) {
    await admitAll(directory, updates, grant);
  }
}

interface GuardedUpdate {
  readonly branch: string;
  readonly lock: string;
  readonly isChange: boolean;
}

function findGuarded(directory: string, updates: readonly Update[]): GuardedUpdate[] {
  const locks = guardedBranches();
  return updates.flatMap((update) => {
    const { branch } = update;
    const lock = locks.get(branch);
    return lock === undefined ? [] : [{ branch, lock, isChange: isChange(directory, update) }];
  });
}

/** Returns the lock of each branch. */
function guardedBranches(): ReadonlyMap<string, string> {
  const lines = git('config', '--get-regexp', '^holdfast\\..*\\.lock$') ?? '';
  const found = lines.matchAll(/^holdfast\.(.+?)\.lock (.+)$/gm);
  return new Map([...found].map(([, branch = '', lock = '']) => [branch, lock]));
}

function parseUpdates(input: string): Update[] {
  const found = input.matchAll(/^(\S+) (\S+) refs\/heads\/(.+)$/gm);
  return [...found].map(([, before = '', after = '', branch = '']) => ({ branch, before, after }));
}

/** Git also reports branches that keep their value, as when `git gc` moves them to one file. */
function isChange(directory: string, { branch, before, after }: Update): boolean {
  if (!NONE.test(after)) {
    return after !== git('rev-parse', '--verify', '--quiet', `refs/heads/${branch}`);
  }
  // Packing a branch looks like a deletion, but leaves the value in `packed-refs`. A real deletion locks that file.
  const packed = join(directory, 'packed-refs');
  const line = `\n${before} refs/heads/${branch}\n`;
  const isPacked = existsSync(packed) && readFileSync(packed, 'utf8').includes(line);
  return !isPacked || existsSync(`${packed}.lock`);
}

async function admitAll(
  directory: string,
  updates: readonly GuardedUpdate[],
  grant: string | undefined,
): Promise<void> {
  const marks = new FileMarks(MarkTable.open(join(directory, 'holdfast'), clock));
  try {
    for (const update of updates) {
      try {
        await admit(marks, update, grant);
      } catch (error) {
        // An update that changes nothing needs no lock. A holder can still use such an update to raise the mark, which
        // fences off earlier holders before it reads the branch.
        if (update.isChange) throw error;
      }
    }
  } finally {
    await marks.close();
  }
}

/** Errors: `wrong-lock`, `stale`, and those of `GrantVerifier.verify` and `FileMarks.raise`. */
async function admit(
  marks: FileMarks,
  { branch, lock }: GuardedUpdate,
  grant: string | undefined,
): Promise<void> {
  if (!grant) throw withoutGrant(branch, lock);
  const verifier = new GrantVerifier('git', { lock });
  const [verified] = await verifier.verify(grant, { resource: branch });
  const { admitted, mark } = await marks.raise(verified, 'reusable', clock.wall());
  if (!admitted) throw staleError(branch, verifier.reportRefused(verified, mark));
}

function withoutGrant(branch: string, lock: string): HoldfastError {
  const advice = `the branch ${branch} changes only under the lock "${lock}": run holdfast run ${lock} -- git …`;
  return new HoldfastError('wrong-lock', advice);
}

function staleError(branch: string, { message, details }: HoldfastError): HoldfastError {
  const advice = `take the lock again, look at what has changed in ${branch}, and repeat your change`;
  return new HoldfastError('stale', `${message}: ${advice}`, details);
}
