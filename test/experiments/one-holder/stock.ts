/**
 * Kiosks sell a venue's seats from their shares of a stock. In random histories, the kiosks are
 * paused, disconnected, restarted, or lost, and their shares are reclaimed. The control records
 * sales without checking tokens.
 */

import { connect } from '../../../packages/holdfast/src/index.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { FaultCounts } from '../../suites/simulation/network.ts';
import { runHistory } from './stock/history.ts';

const SHORT_HISTORIES = 300;
const LONG_HISTORIES = 10_000;
const CONTROL_HISTORIES = 100;
const TAKES = 10_000_000;
const SHOWN_MAX = 20;

export const experiment: Experiment = {
  about: 'a stock never drops below zero or loses a unit when processes go offline or disappear',
  async run({ long, seed, options, log }: Context): Promise<Report> {
    const histories = Number(options.histories ?? (long ? LONG_HISTORIES : SHORT_HISTORIES));
    const faults = new FaultCounts();
    const sum = { wrong: 0, sales: 0, refused: 0, reclaimed: 0 };
    for (let i = 0; i < histories; i++) {
      const own = (seed + i) % 2 ** 31;
      const result = await runHistory({ seed: own, fenced: true, faults });
      sum.sales += result.sales;
      sum.refused += result.refused;
      sum.reclaimed += result.reclaimed;
      if ((i + 1) % 500 === 0) log(`${i + 1} histories, ${sum.wrong} wrong`);
      if (result.oversold === 0 && result.missing === 0 && result.finished) continue;
      if (sum.wrong++ < SHOWN_MAX) log(`seed ${own}: ${JSON.stringify(result)}`);
    }
    const control = { oversold: 0, worst: 0 };
    for (let i = 0; i < CONTROL_HISTORIES; i++) {
      const { oversold } = await runHistory({ seed: seed + i, fenced: false });
      if (oversold > 0) control.oversold++;
      control.worst = Math.max(control.worst, oversold);
    }
    const perSecond = await takesPerSecond();
    const broke = control.oversold > 0;
    return {
      ok:
        sum.wrong === 0 &&
        sum.reclaimed > 0 &&
        sum.refused > 0 &&
        faults.hasAll('broken streams') &&
        broke,
      meetsTargets: perSecond > 1e6,
      results: {
        histories,
        'first seed': seed,
        'histories with seats sold twice, lost or made': sum.wrong,
        ...faults.counts,
        sales: sum.sales,
        'sales refused, because the share had been taken back': sum.refused,
        'seats taken back': sum.reclaimed,
        'takes per second from a share': Math.round(perSecond),
      },
      control: {
        broke,
        histories: CONTROL_HISTORIES,
        'histories with seats sold twice': control.oversold,
        'most seats sold twice': control.worst,
      },
    };
  },
};

async function takesPerSecond(): Promise<number> {
  await using locks = await connect('memory:');
  const stock = locks.stock('seats');
  await stock.add(TAKES);
  const share = await stock.share(TAKES);
  const startMs = performance.now();
  while (share.take());
  return (TAKES / (performance.now() - startMs)) * 1_000;
}
