/**
 * Delivers every primitive's requests twice, with the duplicate arriving up to a minute after the
 * sender gave up. A duplicate must not create a second holder, lose a permit, leave a name taken,
 * or change a count.
 *
 * A short run uses the memory backend, and a long run adds every durable one. The controls reintroduce
 * bugs that our own primitives once had. With `--background`, clients release locks in the
 * background.
 */

import { withoutCredentials } from '../../../packages/holdfast/src/base/url.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { BACKEND_PACKAGES, chooseBackends, withBackend } from '../support/backends.ts';
import { runLate } from './late/run.ts';
import { backendStore, kvStore, type Store } from './late/stores.ts';

const CONTROL_RUNS = 300;
const SHOWN_MAX = 20;

export const experiment: Experiment = {
  about: 'duplicate requests have no effect on any primitive, even when they arrive a minute late',
  needs: BACKEND_PACKAGES,
  async run(context: Context): Promise<Report> {
    const { long, options, log } = context;
    const sum = { calls: 0, 'calls that were given up or refused': 0, violations: 0 };
    const copies: Record<string, number> = {};
    const control: Record<string, number> = {};
    const runSeries = async (name: string, store: Store, usualRuns: number): Promise<void> => {
      const runs = Number(options.runs ?? usualRuns);
      let lateCopies = 0;
      for (let i = 0; i < runs; i++) {
        const result = await runLate(
          seedOf(context, i),
          store,
          Boolean(context.options.background),
        );
        sum.calls += result.calls;
        sum['calls that were given up or refused'] += result.refused;
        lateCopies += result.lateCopies;
        for (const one of result.violations)
          if (sum.violations++ < SHOWN_MAX) log(`${name}, ${one}`);
      }
      log(`${runs} runs on ${name}, ${sum.violations} violations so far`);
      copies[`${name}: late copies in ${runs} runs`] = lateCopies;
      for (const [bug, open] of Object.entries(store.controls))
        control[`${name}: runs until it shows that ${bug}`] = await runsUntil(
          bug,
          { ...store, open },
          context,
        );
    };
    if (!options.backend) {
      await runSeries('memory', backendStore('memory:'), long ? 10_000 : 200);
      await runSeries('the etcd adapter', kvStore('memory:'), long ? 5_000 : 50);
    }
    for (const target of long || options.backend ? chooseBackends(context) : []) {
      await withBackend(context, target, ({ url }) =>
        runSeries(
          withoutCredentials(target),
          url.startsWith('etcd') ? kvStore(url) : backendStore(url),
          100,
        ),
      );
    }
    const broke = Object.values(control).every((needed) => needed > 0);
    return {
      ok: sum.violations === 0 && Object.values(copies).every((count) => count > 0) && broke,
      results: { ...copies, ...sum },
      control: { broke, ...control },
    };
  },
};

function seedOf({ seed }: Context, run: number): number {
  return (seed + run) % 2 ** 31;
}

/** Returns how many runs it took to expose a planted bug, or -1 if none did. */
async function runsUntil(name: string, store: Store, context: Context): Promise<number> {
  for (let i = 0; i < CONTROL_RUNS; i++) {
    const [violation] = (
      await runLate(seedOf(context, i), store, Boolean(context.options.background))
    ).violations;
    if (violation === undefined) continue;
    context.log(`control, ${name}: ${violation}`);
    return i + 1;
  }
  return -1;
}
