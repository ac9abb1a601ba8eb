/**
 * Checks that each scheduled run starts once, and that another client takes over when the lock is
 * lost.
 */
import type { ScheduledRun } from '../../../packages/holdfast/src/client/schedule/scheduled-run.ts';
import { expectEqual, expectTrue } from '../expect.ts';
import type { PrimitiveCase, World } from './world.ts';

export function scheduleCases(): readonly PrimitiveCase[] {
  return SCHEDULES.map((one) => ({ group: 'schedule', ...one }));
}

const EVERY_SECOND = '* * * * * *';

const SCHEDULES = [
  {
    name: 'each scheduled run starts once across several clients, with increasing tokens',
    run: async (world: World) => {
      const runs: ScheduledRun[] = [];
      for (const name of ['a', 'b', 'c']) {
        world.client(name).schedule('s', EVERY_SECOND, (run) => runs.push(run));
      }
      await world.until(() => runs.length >= 4, 'four runs', 60_000);
      const moments = runs.map(({ scheduledAt }) => scheduledAt.getTime());
      expectEqual(moments, [...new Set(moments)].sort());
      for (const [i, { token }] of runs.entries()) {
        expectTrue(i === 0 || token > runs[i - 1]!.token, 'the token increased');
      }
    },
  },
  {
    name: 'another client takes over an interrupted run, with a higher token',
    run: async (world: World) => {
      const runs: ScheduledRun[] = [];
      const { client, connection } = world.connect('a', { log: () => {} });
      client.schedule('s', EVERY_SECOND, (run) => {
        runs.push(run);
        return new Promise(() => {});
      });
      await world.until(() => runs.length === 1, 'the first attempt', 60_000);
      const other = world.client('b').schedule('s', EVERY_SECOND, (run) => {
        runs.push(run);
        void other.stop();
      });
      connection.cut = true;
      await world.until(() => runs.length === 2, 'the second attempt', 60_000);
      expectEqual([runs[1]?.id, runs[1]?.attempt], [runs[0]?.id, 2]);
      expectTrue(runs[1]!.token > runs[0]!.token, 'the token increased');
      expectTrue(runs[0]!.signal.aborted, 'the first attempt was aborted');
      await world.finish(other.stop(), 'the end of the run', 60_000);
      const last = await world.finish(other.lastRun(), 'the last run', 60_000);
      expectEqual([last?.state, last?.attempt], ['completed', 2]);
      connection.cut = false;
    },
  },
];
