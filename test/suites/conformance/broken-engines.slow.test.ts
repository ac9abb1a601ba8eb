import { expect, it } from 'vitest';
import { BROKEN_ENGINES, findBlindParts } from './broken-engines.ts';

it.each(BROKEN_ENGINES)('the suite finds that $bug', async (broken) => {
  expect(await findBlindParts(broken)).toEqual([]);
});

it('control: the cases find nothing in an engine without a bug', async () => {
  expect(
    await findBlindParts({ bug: 'none', plant: (engine) => engine, parts: ['cases'] }),
  ).toEqual(['cases']);
});
