/** Tests the linearizability checker on histories of reads and writes to one register. */

import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { checkLinearizable, type Operation, type SequentialModel } from './linearizable.ts';

type Input = { readonly kind: 'read' } | { readonly kind: 'write'; readonly value: number };
type Output = { readonly value?: number };

/** A register that holds a number, which starts at 0. */
const register: SequentialModel<number, Input, Output> = {
  initial: 0,
  step: (state, input, output) => {
    if (input.kind === 'write') return input.value;
    return output === undefined || output.value === state ? state : undefined;
  },
  key: String,
};

const write = (value: number, callMs: number, returnMs: number): Operation<Input, Output> => ({
  input: { kind: 'write', value },
  output: {},
  callMs,
  returnMs,
});
const lostWrite = (value: number, callMs: number): Operation<Input, Output> => ({
  input: { kind: 'write', value },
  callMs,
  returnMs: Number.POSITIVE_INFINITY,
});
const read = (value: number, callMs: number, returnMs: number): Operation<Input, Output> => ({
  input: { kind: 'read' },
  output: { value },
  callMs,
  returnMs,
});

const verdict = (...history: Operation<Input, Output>[]): boolean =>
  checkLinearizable(history, register).linearizable;

describe('histories with a known result', () => {
  it('accepts an empty history and a sequential one', () => {
    expect(verdict()).toBe(true);
    expect(verdict(write(1, 0, 1), read(1, 2, 3), write(2, 4, 5), read(2, 6, 7))).toBe(true);
  });

  it('accepts a read of either the old or the new value during a write', () => {
    expect(verdict(write(1, 0, 10), read(0, 1, 2), read(1, 3, 4))).toBe(true);
    expect(verdict(write(1, 0, 10), read(1, 1, 2), read(1, 3, 4))).toBe(true);
  });

  it('rejects the old value after the new value was read during a write', () => {
    expect(verdict(write(1, 0, 10), read(1, 1, 2), read(0, 3, 4))).toBe(false);
  });

  it('rejects a stale read after a write was acknowledged', () => {
    expect(verdict(write(1, 0, 1), read(0, 2, 3))).toBe(false);
  });

  it('rejects a read of a value that was never written or was already overwritten', () => {
    expect(verdict(read(7, 0, 1))).toBe(false);
    expect(verdict(write(1, 0, 1), write(2, 2, 3), read(1, 4, 5))).toBe(false);
  });

  it('lets a write with an unknown outcome take effect early, late, or never, but not twice', () => {
    expect(verdict(lostWrite(1, 0), read(0, 1, 2))).toBe(true);
    expect(verdict(lostWrite(1, 0), read(0, 1, 2), read(1, 3, 4))).toBe(true);
    expect(verdict(lostWrite(1, 5), read(1, 1, 2))).toBe(false);
    const twice = [lostWrite(1, 0), read(1, 1, 2), write(2, 3, 4), read(2, 5, 6), read(1, 7, 8)];
    expect(verdict(...twice)).toBe(false);
  });

  it('returns the longest valid order and the operations that do not fit', () => {
    const stale = read(0, 2, 3);
    const result = checkLinearizable([write(1, 0, 1), stale], register);
    expect(result).toMatchObject({ linearizable: false, stuck: [stale] });
  });
});

describe('compared with a brute-force search', () => {
  const operation = fc
    .record({
      input: fc.oneof(
        fc.record({ kind: fc.constant('read' as const) }),
        fc.record({ kind: fc.constant('write' as const), value: fc.integer({ min: 0, max: 2 }) }),
      ),
      value: fc.integer({ min: 0, max: 2 }),
      callMs: fc.integer({ min: 0, max: 8 }),
      lasts: fc.integer({ min: 0, max: 5 }),
      known: fc.integer({ min: 0, max: 4 }).map((roll) => roll > 0),
    })
    .map(({ input, value, callMs, lasts, known }): Operation<Input, Output> => {
      if (!known) return { input, callMs, returnMs: Number.POSITIVE_INFINITY };
      const output = input.kind === 'read' ? { value } : {};
      return { input, output, callMs, returnMs: callMs + lasts };
    });

  it('agrees with brute force on small histories', async () => {
    let good = 0;
    let bad = 0;
    await fc.assert(
      fc.property(fc.array(operation, { maxLength: 6 }), (history) => {
        const expected = bruteForce(history, 0);
        if (expected) good++;
        else bad++;
        expect(verdict(...history)).toBe(expected);
      }),
      { numRuns: 3_000, seed: 20_251_120 },
    );
    expect(Math.min(good, bad)).toBeGreaterThan(300);
  });
});

/** Tries all orders of the known operations, with any unknown ones in between. */
function bruteForce(left: readonly Operation<Input, Output>[], state: number): boolean {
  if (left.every(({ output }) => output === undefined)) return true;
  return left.some((next) => {
    const rest = left.filter((other) => other !== next);
    const tooEarly = rest.some((o) => o.output !== undefined && o.returnMs < next.callMs);
    const after = register.step(state, next.input, next.output);
    return !tooEarly && after !== undefined && bruteForce(rest, after);
  });
}
