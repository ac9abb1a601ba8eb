/** Tests the warning about a large etcd database. */

import { expect, it } from 'vitest';
import { ManualClock, sleep } from '../../../holdfast/src/base/clock.ts';
import { systemClock } from '../../../holdfast/src/base/node/system.ts';
import type { Channel } from './channel.ts';
import { watchSpace } from './space-warning.ts';

it('warns about a large database before etcd starts rejecting writes', async () => {
  const clock = new ManualClock();
  const warnings: string[] = [];
  let dbSize = 2 ** 29;
  const channel = { unary: async () => ({ dbSize }) } as unknown as Channel;
  const stop = watchSpace(channel, clock, (message) => void warnings.push(message));
  for (const size of [2 ** 29, 1.2 * 2 ** 30]) {
    expect(warnings).toEqual([]);
    dbSize = size;
    clock.advance(3_600_000);
    await sleep(systemClock, 0);
  }
  stop();
  expect(warnings).toEqual([expect.stringMatching(/1\.2 GiB.*--auto-compaction-retention/)]);
  expect(clock.pending).toBe(0);
});
