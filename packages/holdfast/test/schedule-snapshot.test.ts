/** Tests schedules when Redis reverts to its last snapshot after a crash, as it does by default. */

import { expect, onTestFinished, test } from 'vitest';
import { makeOverdue, waitForResult } from '#support/schedules.ts';
import { installed } from '#support/servers/daemon.ts';
import { startRedis } from '#support/servers/redis.ts';
import { connect } from '../src/client/client.ts';

test.skipIf(!installed('redis-server'))(
  "going back to a snapshot doesn't repeat a finished run",
  async () => {
    let server = await startRedis();
    onTestFinished(() => server.stop());
    await using locks = await connect(server.url, { ttl: '1s', log: () => {} });
    await makeOverdue(locks, 's', '@every 8s');
    await server.command('SAVE');
    const ids: string[] = [];
    await waitForResult(locks.schedule('s', { every: '8s' }, ({ id }) => void ids.push(id)));
    server = await server.kill().then(server.restart);
    await expect.poll(() => ids.length, { timeout: 40_000 }).toBeGreaterThan(1);
    expect(new Set(ids).size).toBe(ids.length);
  },
);
