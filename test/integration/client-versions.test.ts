/** Checks that the table of tested clients is accurate. */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { findPins, readTestedClients } from '#support/client-versions.ts';
import { listFiles } from '../../scripts/markdown.ts';

const clients = readTestedClients();

test.each(clients)(
  'the table lists the same versions of $name as package.json',
  ({ name, pinned }) => {
    expect(pinned).toEqual(findPins(name).map(({ version }) => version));
  },
);

test('the table lists every client that the guard tests import', () => {
  const imported = ['orms', 'stores', 'guards']
    .flatMap((folder) => listFiles(`test/support/${folder}`))
    .flatMap(
      (file) =>
        readFileSync(file, 'utf8').match(/(?<=from '|import\(')(@[\w-]+\/)?[\w-]+(?=['/])/g) ?? [],
    );
  const listed = clients.flatMap(({ name }) => findPins(name)).map(({ alias }) => alias);
  expect(imported).toContain('knex');
  expect(imported.filter((name) => name !== 'vitest' && !listed.includes(name))).toEqual([]);
});
