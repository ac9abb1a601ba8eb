import { expect, test } from 'vitest';
import { type EmbeddedOptions, embeddedOptions } from './embedded-options.ts';

const MIB = 2 ** 20;
const GIB = 2 ** 30;

const complete = (options: EmbeddedOptions) => embeddedOptions(options, 1_000);
const completeWith = (name: string, value: number) =>
  complete(Object.assign<object, object>({}, { [name]: value }));

test('options that are not set have their documented defaults', () => {
  expect(complete({})).toMatchObject({
    quotaBytes: 8 * GIB,
    retainRevisions: 100_000,
    progressIntervalMs: 600_000,
    limits: { requestBytesMax: 1.5 * MIB, operationsMax: 128 },
  });
});

test('0 means the largest quota, a history without limit, and the default interval of progress', () => {
  const zeros = { quotaBytes: 0, retainRevisions: 0, retainBytes: 0 };
  const meant = { ...zeros, quotaBytes: 16 * GIB, progressIntervalMs: 600_000 };
  expect(complete({ ...zeros, progressInterval: 0 })).toMatchObject(meant);
});

test('the history takes an eighth of the quota, from 16 to 64 MiB', () => {
  const retained = [64, 256, 1_024].map((mib) => complete({ quotaBytes: mib * MIB }).retainBytes);
  expect(retained).toEqual([16 * MIB, 32 * MIB, 64 * MIB]);
});

test.each([
  { name: 'quotaBytes', accepted: [1, 16 * GIB], refused: [-1, 16 * GIB + 1] },
  { name: 'requestBytesMax', accepted: [1, 16 * MIB], refused: [0, 16 * MIB + 1, Number.NaN] },
])('$name is accepted up to its limits, and refused beyond', ({ name, accepted, refused }) => {
  for (const value of accepted) expect(() => completeWith(name, value)).not.toThrow();
  for (const value of refused) {
    const refusal = {
      code: 'invalid-argument',
      message: expect.stringMatching(`^${name} must be .*, but got ${value}\\.$`),
    };
    expect(() => completeWith(name, value)).toThrow(expect.objectContaining(refusal));
  }
});
