/** Runs the backend conformance suite on the in-memory backend. */

import { describe, expect, it } from 'vitest';
import { backendSuite } from '../../../packages/holdfast/src/testing/backend/suite.ts';
import { openMemory } from './memory.ts';

describe('the in-memory backend conforms to the backend contract', () => {
  for (const { name, run } of backendSuite({ open: openMemory })) it(name, run);
});

it.each([{ histories: 0 }, { seed: Number.NaN }])(
  'backendSuite rejects %o, because no history would run',
  (options) => {
    expect(() => backendSuite({ open: openMemory, ...options })).toThrow(/must be a whole number/);
  },
);
