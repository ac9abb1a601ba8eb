/** Recipe cases for schedules: one run for each tick, and another client that continues after a loss. */
import type { Tick } from '../../../packages/holdfast/src/client/schedule/tick.ts';
import { expectEqual, expectError, expectTrue } from '../expect.ts';
import type { RecipeCase, World } from './world.ts';

export function scheduleCases(): readonly RecipeCase[] {
  return SCHEDULES.map((one) => ({ group: 'schedule', ...one }));
}

const EVERY_SECOND = '* * * * * *';
/** Practically never due, so that the case can trigger its tick with `run`. */
const ONCE_A_YEAR = '0 0 1 1 *';

const SCHEDULES = [
  {
    name: 'trigger resolves before its tick starts, and the tick outlives the caller',
    run: async (world: World) => {
      const [former, caller] = [world.client('former'), world.client('caller')];
      await expectError(caller.schedules.trigger('s'), 'invalid-argument');
      await world.finish(
        former.schedule('s', ONCE_A_YEAR, () => {}).run(),
        'the first tick',
        60_000,
      );
      await former.close();
      const { id } = await caller.schedules.trigger('s');
      await caller.close();
      const ids: string[] = [];
      world.client('worker').schedule('s', ONCE_A_YEAR, (tick) => ids.push(tick.id));
      await world.until(() => ids.length > 0, 'the triggered tick', 60_000);
      expectEqual(ids, [id]);
    },
  },
  {
    name: 'each tick of several clients runs once, with a rising token',
    run: async (world: World) => {
      const ticks: Tick[] = [];
      for (const name of ['a', 'b', 'c']) {
        world.client(name).schedule('s', EVERY_SECOND, (tick) => ticks.push(tick));
      }
      await world.until(() => ticks.length >= 4, 'four ticks', 60_000);
      const moments = ticks.map(({ scheduledAt }) => scheduledAt.getTime());
      expectEqual(moments, [...new Set(moments)].sort());
      for (const [i, { token }] of ticks.entries()) {
        expectTrue(i === 0 || token > ticks[i - 1]!.token, 'the token rose');
      }
    },
  },
  {
    name: 'another client takes over the tick of a lost one, with a higher token',
    run: async (world: World) => {
      const ticks: Tick[] = [];
      const { client, connection } = world.connect('a', { log: () => {} });
      const first = client.schedule('s', ONCE_A_YEAR, (tick) => {
        ticks.push(tick);
        return new Promise(() => {});
      });
      const running = first.run();
      await world.until(() => ticks.length === 1, 'the first attempt', 60_000);
      const other = world.client('b');
      other.schedule('s', ONCE_A_YEAR, (tick) => ticks.push(tick));
      connection.cut = true;
      await world.until(() => ticks.length === 2, 'the second attempt', 60_000);
      expectEqual([ticks[1]?.id, ticks[1]?.attempt], [ticks[0]?.id, 2]);
      expectTrue(ticks[1]!.token > ticks[0]!.token, 'the token rose');
      expectTrue(ticks[0]!.signal.aborted, 'the first attempt was told');
      connection.cut = false;
      const { attempts, takenOver } = await world.finish(running, 'the report', 60_000);
      expectEqual([attempts, takenOver], [2, 1]);
    },
  },
];
