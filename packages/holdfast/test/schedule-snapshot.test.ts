/** Redis saves snapshots by default, and goes back to the last one after a crash. */
import { expect, onTestFinished, test } from 'vitest';
import { installed } from '../../../test/support/servers/daemon.ts';
import { startRedis } from '../../../test/support/servers/redis.ts';
import { connect } from '../src/client/client.ts';

test.skipIf(!installed('redis-server'))(
  'a snapshot repeats no finished tick, and undoes no pause',
  async () => {
    let server = await startRedis();
    onTestFinished(() => server.stop());
    await using hf = await connect(server.url, { ttl: '1s', log: () => {} });
    const ticks: string[] = [];
    hf.schedule('often', { every: '1s' }, ({ id }) => void ticks.push(id), { missed: 'all' });
    hf.schedule('yearly', '0 0 1 1 *', () => {});
    await hf.schedules.list();
    await server.command('SAVE');
    await hf.schedules.pause('yearly');
    const recorded = async () =>
      (await hf.schedules.history('often')).filter(({ state }) => state === 'done');
    await expect
      .poll(async () => (await recorded()).length, { timeout: 20_000 })
      .toBeGreaterThanOrEqual(2);
    const finished = ticks.slice(0, 2);
    server = await server.kill().then(server.restart);
    const count = ticks.length;
    await expect.poll(() => ticks.length, { timeout: 30_000 }).toBeGreaterThan(count + 2);
    expect(ticks.filter((id) => finished.includes(id))).toEqual(finished);
    expect(await hf.schedules.list()).toMatchObject([
      { name: 'often' },
      { name: 'yearly', state: 'paused' },
    ]);
  },
);
