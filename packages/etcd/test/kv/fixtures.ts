/** Opens stores for single tests, with a clock that the test controls. */
import { randomUUID } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { seededRandom } from '../../../holdfast/src/base/random.ts';
import { openFileKv } from '../../src/kv/file/kv.ts';
import { openFakeKv } from './fake-kv.ts';
import type { OpenKvFixture } from './conformance/suite.ts';

const PREFIX = utf8('test/');

export const openMemory: OpenKvFixture = async ({ quotaBytes = 0 }) => {
  const clock = new ManualClock();
  const kv = await openFakeKv({ clock, random: seededRandom(1), quotaBytes });
  return { kv, clock, prefix: PREFIX, dispose: () => kv.close() };
};

/** Opens stores in `folder`. Each is removed at the end of its test. */
export function openFileIn(folder: string): OpenKvFixture {
  return async ({ quotaBytes = 0 }) => {
    const path = join(folder, randomUUID());
    // Before 2020 revisions go on one by one when a store is opened again: see docs/adr/0135.
    const clock = new ManualClock({ wallMs: 0 });
    const options = { clock, random: seededRandom(1), quotaBytes };
    let kv = await openFileKv(path, options);
    return {
      kv,
      clock,
      prefix: PREFIX,
      reopen: async () => {
        await kv.close();
        kv = await openFileKv(path, options);
        return kv;
      },
      dispose: async () => {
        await kv.close();
        await rm(path, { recursive: true, force: true });
      },
    };
  };
}
