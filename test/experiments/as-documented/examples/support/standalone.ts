/**
 * Installs an example with npm when its application is too large to add to the repository's
 * dependencies.
 */
import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { pack } from '../../../../../scripts/packed.mjs';

const INSTALL_MS_MAX = 300_000;

/** Installs the example's dependencies in `folder`, for any copies of the example inside it. */
export async function installStandalone(folder: string, example: string): Promise<void> {
  const manifest = JSON.parse(readFileSync(`examples/${example}/package.json`, 'utf8'));
  manifest.dependencies.holdfast = `file:${await pack()}`;
  writeFileSync(join(folder, 'package.json'), JSON.stringify(manifest));
  await promisify(execFile)(
    'npm',
    ['install', '--ignore-scripts', '--no-audit', '--prefer-offline', '--loglevel=error'],
    { cwd: folder, timeout: INSTALL_MS_MAX },
  );
}
