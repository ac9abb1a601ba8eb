/** Measures how quickly a due run starts, and how much CPU time idle schedules use. */
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { connect } from '../../../../packages/holdfast/src/client/client.ts';
import { scheduleKey } from '../../../../packages/holdfast/src/client/schedule/record.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { quantile } from '../../support/child.ts';
import type { Part } from './part.ts';

const IDLE_SCHEDULES = 10_000;
const IDLE_PERCENT_MAX = 1;
/** Long enough to include the clock check that each schedule makes every 30 s. */
const IDLE_MS = 35_000;
const DELAYS = 15;
const DELAY_MS_MAX = 50;

export async function measureSpeed({ scratch }: Context): Promise<Part> {
  const locks = await connect(join(scratch, 'idle'), { log: () => {} });
  const delays: number[] = [];
  const due = locks.schedule('due', '* * * * * *', ({ scheduledAt }) => {
    delays.push(Date.now() - scheduledAt.getTime());
  });
  while (delays.length < DELAYS) await pause(200);
  await due.stop();
  const alonePercent = await measureIdle();
  for (let i = 0; i < IDLE_SCHEDULES; i++) locks.schedule(`idle/${i}`, '0 0 1 1 *', () => {});
  const listRecords = () => locks.context.reader.list(scheduleKey('', ''), locks.context.closed);
  while ((await listRecords()).length <= IDLE_SCHEDULES) await pause(1_000);
  await pause(5_000);
  const idlePercent = (await measureIdle()) - alonePercent;
  await locks.close();
  const delayMs = quantile(delays, 0.5);
  return {
    ok: true,
    meetsTargets: delayMs <= DELAY_MS_MAX && idlePercent < IDLE_PERCENT_MAX,
    results: {
      'median delay of a start, ms': delayMs,
      'the process alone, % of a core': Number(alonePercent.toFixed(2)),
      '10,000 schedules that are not due, % of a core more': Number(idlePercent.toFixed(2)),
    },
  };
}

/** Measures this process's CPU usage while it's idle, as a percentage of one core. */
async function measureIdle(): Promise<number> {
  const before = process.cpuUsage();
  const sinceMs = performance.now();
  await pause(IDLE_MS);
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 10 / (performance.now() - sinceMs);
}
