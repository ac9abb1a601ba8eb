import { describe, expect, it } from 'vitest';
import { engineSuite } from '../../../packages/holdfast/src/testing/engine/suite.ts';
import { openMemory } from './memory.ts';

describe('memory keeps the engine contract', () => {
  for (const { name, run } of engineSuite({ open: openMemory })) it(name, run);
});

it.each([{ histories: 0 }, { seed: Number.NaN }])(
  'the suite refuses %o, with which no history would run',
  (options) => {
    expect(() => engineSuite({ open: openMemory, ...options })).toThrow(/must be a whole number/);
  },
);
