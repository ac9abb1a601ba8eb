/** Runs the recipe suite on every engine that needs no other process. */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, it } from 'vitest';
import { ManualClock } from '../../src/base/clock.ts';
import type { OpenKvFixture } from '../suites/kv/conformance/suite.ts';
import { openFileIn, openMemory } from '../suites/kv/fixtures.ts';
import { advanceManualClock } from '../suites/recipes/manual-time.ts';
import { runRecipes } from '../suites/recipes/run.ts';
import type { OpenFixture } from '../suites/recipes/world.ts';

function withManualClock(open: OpenKvFixture): OpenFixture {
  return async () => {
    const { engine, clock, dispose } = await open({});
    if (!(clock instanceof ManualClock)) throw new Error('the recipe suite needs a manual clock');
    const advance = advanceManualClock(clock);
    return { engine, clock, namespace: 'suite/', ttlMs: 1_000, advance, dispose };
  };
}

const folder = await mkdtemp(join(tmpdir(), 'holdfast-recipes-'));
afterAll(() => rm(folder, { recursive: true, force: true }));

runRecipes({ describe, it }, { name: 'memory', open: withManualClock(openMemory) });
runRecipes({ describe, it }, { name: 'file', open: withManualClock(openFileIn(folder)) });
