/**
 * Measures how much Node.js CPU time the `follow` option adds to a query, both inside and outside a
 * callback. Each variant runs in its own process because the hook can't be removed. The variants
 * take turns, and each ratio is the median across rounds.
 */
import { fork } from 'node:child_process';
import { startPostgres } from '#support/servers/postgres.ts';
import type { Context, Experiment, Results } from '../scripts/experiment.ts';
import { SOURCE_FLAGS } from '../scripts/source.mjs';
import { ask, nextMessage, quantile } from '../test/experiments/support/child.ts';

const ROUNDS = 15;
/**
 * How many pairs of processes to use. Two runs of the same program can differ by several percent.
 */
const PAIRS = 5;
const OUTSIDE_RATIO_MAX = 1.05;

export interface Sample {
  readonly processorUs: number;
  readonly elapsedUs: number;
}

export const experiment: Experiment = {
  about: 'measures the CPU time that the `follow` option adds to each query',
  needs: { initdb: 'postgresql' },
  async run(context) {
    await using server = await startPostgres();
    const { outside, results } = await compare(context, server.url);
    return { ok: true, meetsTargets: outside <= OUTSIDE_RATIO_MAX, results, control: {} };
  },
};

async function compare(
  { cleanup }: Context,
  url: string,
): Promise<{ outside: number; results: Results }> {
  let version = '';
  const start = async (side: string) => {
    const child = fork(new URL('./follow/caller.js', import.meta.url), [url, side], {
      execArgv: SOURCE_FLAGS,
    });
    cleanup(() => child.kill());
    version = await nextMessage(child);
    return child;
  };
  const rounds: Record<'plain' | 'outside' | 'within', Sample>[] = [];
  for (let pair = 0; pair < PAIRS; pair++) {
    const [plain, hooked] = [await start('plain'), await start('hooked')];
    for (let round = 0; round < ROUNDS; round++)
      rounds.push({
        plain: await ask(plain, 'outside'),
        outside: await ask(hooked, 'outside'),
        within: await ask(hooked, 'within'),
      });
    for (const child of [plain, hooked]) child.kill();
  }
  const median = (read: (round: (typeof rounds)[0]) => number) =>
    Number(quantile(rounds.map(read), 0.5).toFixed(3));
  const outside = median((one) => one.outside.processorUs / one.plain.processorUs);
  const results = {
    [`${version}: without the option, µs`]: median(({ plain }) => plain.processorUs),
    [`${version}: outside any callback, ratio`]: outside,
    [`${version}: followed read, ratio`]: median(
      ({ within, plain }) => within.processorUs / plain.processorUs,
    ),
    [`${version}: followed read, added delay, µs`]: median(
      ({ within, plain }) => within.elapsedUs - plain.elapsedUs,
    ),
  };
  return { outside, results };
}
