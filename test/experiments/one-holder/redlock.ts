/**
 * Simulates a rolling deployment, where some processes use redlock and others use our adapter. They
 * increment a counter under one lock, with a separate read and write. The control omits
 * `changeOver`.
 */
import { Redis } from 'ioredis';
import { countPaths, startRedis } from '#support/servers/redis.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import { chooseRedis, REDIS_PACKAGES } from '../support/backends.ts';
import { ask, startChild } from '../support/child.ts';
import type { Count, Task } from './redis/counter.ts';

const TOTAL = 10_000;
const CONTROL_TOTAL = 1_000;
const KINDS = ['redlock', 'adapter', 'redlock', 'adapter'] as const;

export const experiment: Experiment = {
  about: 'processes using redlock and holdfast/redlock share one lock and count to 10,000',
  needs: REDIS_PACKAGES,
  async run(context) {
    const results = await count(context, TOTAL, true);
    context.log(`with changeOver: ${JSON.stringify(results)}`);
    const control = await count(context, CONTROL_TOTAL, false);
    const broke = control.overlaps > 0 && control.counter < CONTROL_TOTAL;
    const haveMixed = results.changesOfKind >= TOTAL / 100;
    return {
      ok: results.counter === TOTAL && results.overlaps === 0 && haveMixed && broke,
      results,
      control: { ...control, broke },
    };
  },
};

async function count(context: Context, total: number, changeOver: boolean) {
  const server = await startRedis(chooseRedis(context));
  context.cleanup(() => server.stop());
  const redis = new Redis(server.url);
  context.cleanup(() => redis.disconnect());
  const program = new URL('./redis/counter.ts', import.meta.url);
  const children = await Promise.all(KINDS.map(() => startChild(context, program, [server.url])));
  const counts = await Promise.all(
    children.map(([child], at) => {
      const task: Task = { kind: KINDS[at]!, changeOver, steps: total / KINDS.length };
      return ask<Count>(child, JSON.stringify(task));
    }),
  );
  const sum = (name: keyof Count): number => counts.reduce((all, one) => all + one[name], 0);
  const { short, general } = await countPaths(server);
  return {
    increments: total,
    counter: Number(await redis.get('counter')),
    overlaps: sum('overlaps'),
    changesOfKind: sum('changesOfKind'),
    longestStepMs: Math.max(...counts.map((one) => one.longestStepMs)),
    'calls on the short path': short,
    'calls on the general path': general,
  };
}
