/** Checks that the database reference matches the features that the suite skips. */

import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { LACKS } from './pair.ts';

test('the database reference lists exactly the features that the suite skips', () => {
  const page = readFileSync('docs/reference/databases.md', 'utf8');
  const section = page.split(/^## /m).find((one) => one.startsWith('Where databases differ'))!;
  const rows = [...section.matchAll(/^\| (.+?) \| (.+?) \|/gm)].slice(1);
  const expected = Object.entries(LACKS).flatMap(([feature, databases]) =>
    databases.map((database) => [feature, database]),
  );
  expect(rows.map(([, feature, database]) => [feature, database])).toEqual(expected);
});
