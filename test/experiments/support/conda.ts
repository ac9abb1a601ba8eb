/** Installs runtimes from conda-forge into separate folders. */
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { locate } from '../../../scripts/packages.mjs';

const INSTALL_MS_MAX = 300_000;

/**
 * Installs a package such as `nodejs=26` under `parent`, unless it's already there. Returns the
 * path of its executable.
 */
export function installProgram(parent: string, spec: string, program: string): string {
  const folder = join(parent, spec.replace('=', '-'));
  const path = join(folder, 'bin', program);
  if (existsSync(path)) return path;
  const micromamba = locate('micromamba');
  if (!micromamba) throw new Error(`micromamba is not installed; it is needed to install ${spec}`);
  const args = ['create', '--yes', '--quiet', '--prefix', folder, '--channel', 'conda-forge', spec];
  const ran = spawnSync(micromamba, args, { encoding: 'utf8', timeout: INSTALL_MS_MAX });
  if (ran.status !== 0) throw new Error(`${spec} was not installed: ${ran.stderr}`);
  return path;
}
