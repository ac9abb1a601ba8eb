/**
 * Tracks the public API in two reports checked in under `test/`: the full API and its stable
 * subset. To catch accidental changes, the checks compare the build with these reports, and
 * `npm run interface` updates them. Both fail if a stable signature refers to an experimental type.
 */

import { mkdirSync, writeFileSync } from 'node:fs';
import { tool } from './tool.mjs';
import { PUBLIC_ENTRY_POINTS } from './workspaces.mjs';

const FOLDER = '.cache/interface';

/** Resolves to the error output, or `undefined` on success. */
export async function reportInterface({ shouldWrite = false } = {}) {
  mkdirSync(FOLDER, { recursive: true });
  writeFileSync(`${FOLDER}/all.d.ts`, allEntryPoints());
  const flags = shouldWrite ? ['--local'] : ['--print-api-report-diff'];
  const error = await tool(
    'api-extractor',
    'run',
    '--config',
    'scripts/api-extractor.json',
    ...flags,
  );
  return error && `${error}\nIf you meant to change the public API, run: npm run interface`;
}

/** API Extractor takes one entry point, so each of ours becomes a namespace, such as `holdfast_guard_redis`. */
function allEntryPoints() {
  const lines = PUBLIC_ENTRY_POINTS.map(({ name: path, types }) => {
    const name = path.replace(/\W/g, '_');
    return `import * as ${name} from '../../${types.replace(/d\.ts$/, 'js')}';\nexport { ${name} };\n`;
  });
  return lines.join('');
}
