/** Checks that the backend conformance suite catches each planted bug. */

import { expect, it } from 'vitest';
import { BROKEN_BACKENDS, findBlindParts } from './broken-backends.ts';

it.each(BROKEN_BACKENDS)('the conformance suite catches a backend where $bug', async (broken) => {
  expect(await findBlindParts(broken)).toEqual([]);
});

it('control: the conformance cases pass on a backend without a planted bug', async () => {
  expect(
    await findBlindParts({ bug: 'none', plant: (backend) => backend, parts: ['cases'] }),
  ).toEqual(['cases']);
});
