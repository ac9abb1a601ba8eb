/** Checks that the generated modules are up to date. */

import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { embeddedModules } from '../../../scripts/embed.mjs';

test('the generated modules match their source files (npm run generate)', () => {
  const modules = [...embeddedModules()];
  expect(modules).not.toEqual([]);
  const outdated = modules.filter(([path, text]) => readFileSync(path, 'utf8') !== text);
  expect(outdated.map(([path]) => path)).toEqual([]);
});
