/**
 * Compares stores with the model on random histories. This is a short version of
 * `npm run prove -- kv-conformance`.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { MUTANTS } from './experiments/like-etcd/kv-conformance/mutants.ts';
import type { OpenKvFixture } from './kv/conformance/suite.ts';
import { openFileIn, openMemory } from './kv/fixtures.ts';
import { compareWithModel, describeComparison } from './kv/random-histories.ts';

const seed = Date.now() % 2 ** 31;

describe('random histories', () => {
  it('on the memory store agree with the model', async () => {
    const options = { open: openMemory, histories: 60, length: 100, seed };
    const comparison = await compareWithModel(options);
    expect(comparison.agreed, describeComparison(comparison)).toBe(true);
    expect([comparison.histories, comparison.steps]).toEqual([60, 6_000]);
  });

  it('on the file store, closed and reopened on the way, agree with the model', async () => {
    const folder = await mkdtemp(join(tmpdir(), 'holdfast-histories-'));
    try {
      const options = { open: openFileIn(folder), histories: 10, length: 100, seed };
      const comparison = await compareWithModel(options);
      expect(comparison.agreed, describeComparison(comparison)).toBe(true);
    } finally {
      await rm(folder, { recursive: true, force: true });
    }
  });

  it('find a known bug, shrink it to a few steps and find it again from the seed', async () => {
    const mutant = MUTANTS.find(({ bug }) => bug === 'deletes the keys of a lease one by one')!;
    const open: OpenKvFixture = async (options) => {
      const fixture = await openMemory(options);
      return { ...fixture, kv: mutant.wrap(fixture.kv), patienceMs: 200 };
    };
    const options = { open, histories: 300, length: 30, seed: 2 };
    const found = await compareWithModel(options);
    expect(found.agreed).toBe(false);
    const steps = found.counterexample!.steps.map(({ type }) => type);
    expect(steps.length).toBeLessThanOrEqual(6);
    expect(steps).toEqual(expect.arrayContaining(['grant', 'revoke']));
    expect(describeComparison(found)).toContain('seed 2');
    expect(await compareWithModel(options)).toEqual(found);
  });
});
