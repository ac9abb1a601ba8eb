import { expect, test } from 'vitest';
import { setUp } from '../../../../../test/support/clients.ts';
import { deferred } from '../../base/deferred.ts';
import { delay, onMethod } from '../../testing/verdicts.ts';

const TICKS = 40;
const READ_MS = 20;

/** Racing for the one record of the schedule, each end would make all others read again, until none succeeds in time. */
test.each(['with their locks', 'after the loss of their locks'])(
  'overlapping ticks that end together %s are recorded in turn',
  async (when) => {
    const { hf, other, link, pass } = await setUp();
    const gate = deferred<void>();
    let begun = 0;
    const job = (): Promise<void> => {
      begun++;
      return gate.promise;
    };
    hf.schedule('s', { every: '1s' }, job, { overlap: 'allow' });
    while (begun < TICKS) await pass(500);
    await other.schedules.pause('s');
    link.inject(onMethod('records', delay(READ_MS)));
    let reads = 0;
    const records = link.records.bind(link);
    link.records = (...args) => {
      reads++;
      return records(...args);
    };
    gate.resolve();
    if (when.startsWith('after')) {
      await pass();
      await link.expireSessions();
    }
    for (let ms = 0; ms < 20_000; ms += READ_MS) await pass(READ_MS);
    const done = (await other.schedules.history('s', { limit: 100 })).filter(
      ({ state }) => state === 'done',
    );
    expect(done).toHaveLength(TICKS);
    expect(reads).toBeLessThan(6 * TICKS);
  },
);
