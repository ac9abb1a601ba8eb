/** Tests matching paths against glob patterns. */

import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { measureCpuMs } from '#support/cpu-time.ts';
import { globPattern } from './glob.ts';

const textOf = (...characters: string[]): fc.Arbitrary<string> =>
  fc.string({ unit: fc.constantFrom(...characters), maxLength: 8 });

test('a glob matches the same strings as the equivalent regular expression', async () => {
  const agrees = (glob: string, text: string): boolean => {
    const plain = new RegExp(`^${glob.replaceAll('.', '\\.').replaceAll('*', '.*')}$`);
    return globPattern(glob).test(text) === plain.test(text);
  };
  const property = fc.property(textOf('*', '*', '1', '.'), textOf('1', '.', '/'), agrees);
  await fc.assert(property, { numRuns: 5_000 });
});

test('a long path that almost matches a glob fails without backtracking', () => {
  const pattern = globPattern('/repos/*/*/pulls/*/merge');
  const refuse = (parts: number) =>
    expect(pattern.test(`/repos${'/pulls/x'.repeat(parts)}`)).toBe(false);
  const shortPathsMs = measureCpuMs(() => {
    for (let i = 0; i < 100; i++) refuse(10);
  });
  expect(measureCpuMs(() => refuse(1_000))).toBeLessThan(10 * shortPathsMs + 100);
});
