/** Lets git refuse stale holders at branches, with a hook that runs `holdfast git-hook`. */

import {
  chmodSync,
  existsSync,
  readFileSync,
  realpathSync,
  renameSync,
  writeFileSync,
} from 'node:fs';
import { isAbsolute, join } from 'node:path';
import { makeDirectory } from '../../base/node/directories.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkPlaceholders, lockOf } from '../grants/guard-options.ts';
import { git } from './git.ts';

const HOOK = 'reference-transaction';

/**
 * Guards branches of the repository in the present directory, for all its worktrees. `main` is the path of the command
 * `holdfast`, which the hook runs. Returns the lock of each branch.
 */
export function guardBranches(
  branches: readonly string[],
  main: string,
  options: { readonly lock?: string },
): ReadonlyMap<string, string> {
  checkPlaceholders(options);
  for (const branch of branches) {
    if (git('check-ref-format', `refs/heads/${branch}`) !== undefined) continue;
    throw invalidArgument(`${branch} cannot be the name of a branch`);
  }
  installHook(findHooks(), main);
  const locks = new Map(branches.map((branch) => [branch, lockOf(options, branch).lock]));
  for (const [branch, lock] of locks) git('config', `holdfast.${branch}.lock`, lock);
  return locks;
}

/** Returns the directory where git looks for the hooks of every worktree. */
function findHooks(): string {
  const [, major, minor] = /(\d+)\.(\d+)/.exec(git('version')!) ?? [];
  if (Number(major) * 1_000 + Number(minor) < 2_028) {
    throw new HoldfastError('unsupported', 'git 2.28 or newer is needed');
  }
  const directory = git('rev-parse', '--git-common-dir')!;
  const own = git('config', '--type=path', 'core.hooksPath');
  if (own === undefined) return join(directory, 'hooks');
  if (isAbsolute(own)) return own;
  const text = `core.hooksPath is ${own}, which is another directory in each worktree, so the others would have no guard: make it an absolute path`;
  throw new HoldfastError('unsupported', text);
}

/** An existing hook is kept under another name, and the new hook calls it first. */
function installHook(directory: string, main: string): void {
  makeDirectory(directory);
  const path = join(directory, HOOK);
  const isOther = existsSync(path) && !readFileSync(path, 'utf8').includes(MARKER);
  const first = `${path}.first`;
  if (isOther && existsSync(first)) {
    const text = `${path} and ${first} are both hooks of yours: join them in the second one, and remove the first one`;
    throw new HoldfastError('unsupported', text);
  }
  if (isOther) renameSync(path, first);
  // Replaces the hook atomically, because another process may commit at this moment.
  const draft = `${path}.new`;
  writeFileSync(draft, hookScript(process.execPath, realpathSync(main)));
  chmodSync(draft, 0o755);
  renameSync(draft, path);
}

const MARKER = 'Made by `holdfast guard git`';

/** Starts Node.js only if a guarded branch may change, because git also runs the hook for each fetch. */
function hookScript(node: string, main: string): string {
  return `#!/bin/sh
# Refuses changes of guarded branches without the newest token. ${MARKER}.
updates=$(cat)
list() { [ -z "$updates" ] || printf '%s\\n' "$updates"; }
if [ -x "$0.first" ]; then list | "$0.first" "$@" || exit; fi
[ "$1" = prepared ] || exit 0
guarded=$(git config --get-regexp '^holdfast\\..*\\.lock$')
case $? in 0) ;; 1) exit 0 ;; *) exit 1 ;; esac
list | while read -r _ _ ref; do
  case "$guarded" in *"holdfast.\${ref#refs/heads/}.lock "*) exit 1 ;; esac
done && exit 0
node=${quoted(node)}
main=${quoted(main)}
if [ ! -x "$node" ] || [ ! -f "$main" ]; then
  echo 'holdfast has moved, so it cannot check the lock of this branch: run "holdfast guard git" again' >&2
  exit 1
fi
list | "$node" "$main" git-hook
`;
}

function quoted(text: string): string {
  return `'${text.replaceAll("'", `'\\''`)}'`;
}
