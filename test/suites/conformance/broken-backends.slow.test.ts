import { expect, it } from 'vitest';
import { BROKEN_BACKENDS, findBlindParts } from './broken-backends.ts';

it.each(BROKEN_BACKENDS)('the suite finds that $bug', async (broken) => {
  expect(await findBlindParts(broken)).toEqual([]);
});

it('control: the cases find nothing in a backend without a bug', async () => {
  expect(
    await findBlindParts({ bug: 'none', plant: (backend) => backend, parts: ['cases'] }),
  ).toEqual(['cases']);
});
