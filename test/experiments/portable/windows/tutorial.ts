/**
 * Follows the single-machine tutorial like a Git Bash user, with bash running the Windows versions
 * of `npm` and `npx`.
 */
import { mkdirSync, mkdtempSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { LIBRARY } from '../../../../scripts/workspaces.mjs';
import { followTutorial } from '../../as-documented/tutorials/reader.ts';
import { WINE, type Wine } from './wine.ts';

/** Runs the tutorial, and returns the first output that differs from the page, if any. */
export function followUnderWine(wine: Wine, page: string): Promise<string | undefined> {
  const folder = mkdtempSync(join(wine.drive, 'tutorial-'));
  const bin = join(folder, 'node_modules/.bin');
  mkdirSync(bin, { recursive: true });
  const forBash = mkdtempSync(join(wine.drive, 'bash-'));
  for (const name of ['npm', 'npx']) {
    const script = `#!/bin/sh\nexec ${WINE} ${wine.launcher.join(' ')} cmd /c ${name}.cmd "$@"\n`;
    writeFileSync(join(forBash, name), script, { mode: 0o755 });
  }
  const batchFiles = {
    holdfast: `node node_modules/holdfast/${LIBRARY.manifest.bin!.holdfast}`,
    cp: 'node -e "fs.copyFileSync(process.argv[1], process.argv[2])"',
  };
  for (const [name, line] of Object.entries(batchFiles)) {
    writeFileSync(join(bin, `${name}.cmd`), `@${line} %*\r\n`);
  }
  const env = { ...wine.env, PATH: `${forBash}:${wine.env.PATH}` };
  return followTutorial(page, { folder, env, usesRegistry: false }).catch(String);
}
