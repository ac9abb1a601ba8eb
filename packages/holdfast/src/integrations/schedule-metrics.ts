/** Metrics for the runs of `locks.schedule` in this process. The schedule's name is a label, because alerts have to name it. */

import { Counter, Histogram, type Registry } from 'prom-client';
import { SECONDS_BUCKETS } from '../base/node/collectors.ts';
import type { Observer, ScheduledRunEnd } from '../client/report/instrumentation.ts';

const RESULTS: readonly ScheduledRunEnd['result'][] = ['completed', 'failed', 'interrupted'];

export function scheduleMetrics(
  registry: Registry,
): Pick<Required<Observer>, 'onSchedule' | 'onScheduledRunStart' | 'onScheduledRunEnd'> {
  const registers = [registry];
  const runs = new Counter({
    name: 'holdfast_schedule_runs_total',
    help: 'Scheduled runs that ended in this process, by result.',
    labelNames: ['schedule', 'result'],
    registers,
  });
  const takeovers = new Counter({
    name: 'holdfast_schedule_takeovers_total',
    help: 'Interrupted runs that this process took over.',
    labelNames: ['schedule'],
    registers,
  });
  const late = new Histogram({
    name: 'holdfast_schedule_late_seconds',
    help: 'Time from when a run was due to its first attempt.',
    buckets: SECONDS_BUCKETS,
    registers,
  });
  return {
    // Every series starts at zero, so that a rate includes the first run.
    onSchedule({ schedule }) {
      for (const result of RESULTS) runs.inc({ schedule, result }, 0);
      takeovers.inc({ schedule }, 0);
    },
    onScheduledRunStart({ schedule, attempt, lateMs }) {
      if (attempt === 1) late.observe(lateMs / 1_000);
      else takeovers.inc({ schedule });
    },
    onScheduledRunEnd: ({ schedule, result }) => runs.inc({ schedule, result }),
  };
}
