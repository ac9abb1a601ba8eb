/**
 * The public interface of the built package, as two checked-in reports in `test/`: the whole, and its stable part. A change
 * must be deliberate: the checks compare the reports, and `npm run interface` writes them. Both fail if a stable signature
 * names an experimental type.
 */

import { mkdirSync, writeFileSync } from 'node:fs';
import { tool } from './tool.mjs';
import { PUBLIC_ENTRY_POINTS } from './workspaces.mjs';

const FOLDER = '.cache/interface';

/** Resolves with undefined, or with the error output. */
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
  return error && `${error}\nIf this change of the interface is wanted, run: npm run interface`;
}

/** API Extractor takes one entry point, so each of ours becomes a namespace, such as `holdfast_guard_redis`. */
function allEntryPoints() {
  const lines = PUBLIC_ENTRY_POINTS.map(({ name: path, types }) => {
    const name = path.replace(/\W/g, '_');
    return `import * as ${name} from '../../${types.replace(/d\.ts$/, 'js')}';\nexport { ${name} };\n`;
  });
  return lines.join('');
}
