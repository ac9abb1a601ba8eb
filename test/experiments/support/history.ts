/** Reads earlier versions from the Git history, for controls that run old code. */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join, resolve } from 'node:path';

/** Puts the sources of the `holdfast` package into `folder`, as they were at `commit`. */
export function installFromHistory(commit: string, folder: string): void {
  mkdirSync(folder, { recursive: true });
  const input = readHistory('archive', `${commit}:packages/holdfast`);
  execFileSync('tar', ['-x', '-C', folder], { input });
  symlinkSync(resolve('node_modules'), join(folder, 'node_modules'));
}

export function readHistory(command: 'archive' | 'show', object: string): Buffer {
  const { status, stdout, stderr } = spawnSync('git', [command, object], { maxBuffer: 2 ** 28 });
  if (status === 0) return stdout;
  throw new Error(
    `The control needs ${object} from the Git history. In a shallow clone, run "git fetch --unshallow" first: ${stderr}`,
  );
}
