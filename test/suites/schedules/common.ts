/**
 * Tests the scheduling rules of `holdfast.schedule`. The cases that wait for a TTL come first,
 * because they're the slowest.
 */
import { once } from 'node:events';
import { expect, test } from 'vitest';
import {
  CASE_LIMIT,
  EACH_MINUTE,
  NAME,
  type OpenScheduler,
  type RunCallback,
  Scene,
  type Scheduler,
} from './scene.ts';

const hang: RunCallback = async ({ signal }) => {
  await once(signal, 'abort');
  signal.throwIfAborted();
};

function fail(): never {
  throw new Error('no paper');
}

export function testCommonBehavior(open: OpenScheduler<Scheduler>): void {
  const check = (name: string, run: (scene: Scene) => Promise<void>) =>
    test.concurrent(name, CASE_LIMIT, async (context) => run(await Scene.open(open, context)));

  check(
    'a new cron pattern applies until the replica that defined it shuts down',
    async (scene) => {
      await scene.start({ cron: '2,4,7 * * * *' });
      await scene.reach(2, 3);
      await scene.expectHistory('2 completed');
      const newer = await scene.start({ cron: '3,5,8 * * * *' });
      await scene.reach(4, 5);
      await scene.expectHistory('2 completed', '5 completed');
      await newer.close();
      await scene.reach(6);
      await scene.expectStatus({ cron: '2,4,7 * * * *' });
      await scene.reach(7, 8);
      await scene.expectHistory('2 completed', '5 completed', '7 completed');
    },
  );

  for (const [event, interrupt] of [
    ['crash', 'freeze'],
    ['handoff', 'close'],
  ] as const) {
    for (const atMostOnce of [false, true]) {
      check(
        `after a ${event}, ${atMostOnce ? 'an atMostOnce run fails' : 'a run restarts even without retries'}`,
        async (scene) => {
          const first = await scene.start({ callback: hang, atMostOnce });
          await scene.reach(1);
          await scene.expectBegun(1);
          await first[interrupt]();
          await scene.start({ atMostOnce });
          await scene.pass(15_000);
          const end = atMostOnce ? '1 failed' : '1 completed';
          await scene.expectHistory(end);
          await scene.reach(2);
          await scene.expectHistory(end, '2 completed');
          expect(scene.begun).toEqual(atMostOnce ? [1, 2] : [1, 1, 2]);
        },
      );
    }
  }

  check('each scheduled run starts once across three replicas', async (scene) => {
    await Promise.all([scene.start(), scene.start(), scene.start()]);
    const history: string[] = [];
    for (const minute of [1, 2, 3]) {
      await scene.reach(minute);
      history.push(`${minute} completed`);
      await scene.expectHistory(...history);
    }
    expect(scene.begun).toEqual([1, 2, 3]);
  });

  check(
    'a run that came due under the old cron pattern still starts after the pattern changes',
    async (scene) => {
      await (await scene.start({ cron: '1 * * * *' })).close();
      await scene.passUntil(2);
      await scene.start({ cron: '30 * * * *' });
      await scene.expectHistory('1 completed');
    },
  );

  for (const [options, history] of [
    [{ missed: 'skip' }, ['1 skipped']],
    [{}, ['1 skipped', '3 completed']],
    [{ missed: 'all' }, ['1 completed', '2 completed', '3 completed']],
    [{ missed: 'all', missedMax: 2 }, ['1 skipped', '2 completed', '3 completed']],
  ] as const) {
    check(
      `three missed runs with ${JSON.stringify(options)} are recorded as ${history.join(', ')}`,
      async (scene) => {
        const cron = '1-3 * * * *';
        await (await scene.start({ cron })).close();
        await scene.passUntil(5);
        await scene.start({ cron, ...options });
        await scene.expectHistory(...history);
        expect(scene.begun).toEqual(scene.begun.toSorted());
      },
    );
  }

  for (const [overlap, meanwhile, all] of [
    ['skip', [1], [1]],
    ['one-more', [1], [1, 3]],
    ['allow', [1, 2, 3], [1, 2, 3]],
  ] as const) {
    check(
      `with overlap '${overlap}', two replicas start runs [${all}] out of three that overlap`,
      async (scene) => {
        const gate = Promise.withResolvers<void>();
        for (const _ of [1, 2]) await scene.start({ overlap, callback: () => gate.promise });
        for (const minute of [1, 2, 3]) {
          await scene.reach(minute);
          await scene.expectBegun(...meanwhile.slice(0, minute));
        }
        gate.resolve();
        await scene.expectBegun(...all);
        await scene.expectStatus({ isRunning: false });
        await scene.reach(4);
        await scene.expectBegun(...all, 4);
      },
    );
  }

  check("with overlap 'cancel', the next run aborts the previous one", async (scene) => {
    const signals: AbortSignal[] = [];
    await scene.start({
      overlap: 'cancel',
      callback: (run) => signals.push(run.signal) === 1 && hang(run),
    });
    await scene.reach(1);
    await scene.expectBegun(1);
    await scene.reach(2);
    await scene.expectHistory('1 cancelled', '2 completed');
    expect(signals[0]!.aborted).toBe(true);
  });

  check('a paused schedule skips runs, and stays paused across a deployment', async (scene) => {
    const old = await scene.start({ cron: '*/1 * * * *' });
    await scene.operator.controls.pause(NAME);
    await old.close();
    await scene.start();
    await scene.reach(1);
    await scene.operator.controls.resume(NAME);
    await scene.reach(2);
    await scene.expectHistory('1 skipped', '2 completed');
  });

  for (const options of [{}, { atMostOnce: true }]) {
    check(
      `an error fails only its own run, without a retry (${JSON.stringify(options)})`,
      async (scene) => {
        await scene.start({ ...options, callback: () => scene.begun.length === 1 && fail() });
        await scene.reach(1);
        await scene.expectHistory('1 failed');
        await scene.reach(2);
        await scene.expectHistory('1 failed', '2 completed');
      },
    );
  }

  check(
    'the backoff doubles between retries, and the run fails after the last retry',
    async (scene) => {
      await scene.start({ cron: '1 * * * *', retries: 2, backoff: '1m', callback: fail });
      for (const [minute, attempts] of [
        [1, 1],
        [1.8, 1],
        [2.2, 2],
        [3.8, 2],
        [4.5, 3],
      ] as const) {
        await scene.passUntil(minute);
        await scene.expectBegun(...Array(attempts).fill(1));
        await scene.expectStatus({ isRunning: false });
      }
      await scene.expectHistory('1 failed');
    },
  );

  check('a run fails when it exceeds its timeout', async (scene) => {
    await scene.start({ timeout: '20s', callback: hang });
    await scene.reach(1);
    await scene.expectBegun(1);
    await scene.expectStatus({ isRunning: true });
    await scene.pass(20_000);
    await scene.expectHistory('1 failed');
  });

  check('the history keeps the newest historyMax runs', async (scene) => {
    await scene.start({ historyMax: 2 });
    const history: string[] = [];
    for (const minute of [1, 2, 3, 4]) {
      await scene.reach(minute);
      history.push(`${minute} completed`);
      await scene.expectHistory(...history.slice(-2));
    }
  });

  check("an invalid schedule throws immediately and isn't stored", async ({ operator }) => {
    for (const [cron, options, text] of [
      [EACH_MINUTE, { atMostOnce: true, retries: 1 }, 'atMostOnce'],
      [EACH_MINUTE, { historyMax: 0 }, 'historyMax'],
      [EACH_MINUTE, { timeZone: 'Mars/Olympus' }, 'Mars'],
      ['61 * * * *', {}, '61'],
    ] as const) {
      const error = { code: 'invalid-argument', message: expect.stringContaining(text) };
      expect(() => operator.define(cron, fail, options)).toThrow(expect.objectContaining(error));
    }
    expect(await operator.readStatus(0)).toBeUndefined();
    operator.define(EACH_MINUTE, fail, {});
    expect(() => operator.define(EACH_MINUTE, fail, {})).toThrow('already has');
  });
}
