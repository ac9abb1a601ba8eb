import { expect, test } from 'vitest';
import { setUp } from '../../../../../test/support/clients.ts';
import { turn } from '../../../../../test/support/waiting.ts';
import { deferred } from '../../base/deferred.ts';
import { EngineWrapper } from '../../testing/engine-wrapper.ts';
import { connect } from '../client.ts';

const QUIET = { log: () => {} };
const YEARLY = '0 0 1 1 *';

test.each(['removed', 'removed and defined again'])(
  'a job is cancelled if its schedule was %s before the answer to its start arrived',
  async (what) => {
    await using operator = await connect('memory:', QUIET);
    const slow = new EngineWrapper(operator.engine);
    slow.apply = async (request, options) => {
      const answer = await operator.engine.apply(request, options);
      if (!JSON.stringify(request).includes('attempts\\":1')) return answer;
      await operator.schedules.remove('s');
      if (what !== 'removed') {
        operator.schedule('s', YEARLY, () => {});
        await operator.schedules.list();
      }
      await turn();
      return answer;
    };
    await using hf = await connect(slow, QUIET);
    const isCancelled = deferred<boolean>();
    const schedule = hf.schedule('s', YEARLY, async ({ signal }) => {
      await turn();
      isCancelled.resolve(signal.aborted);
    });
    await expect(schedule.run()).rejects.toMatchObject({ code: 'job-failed' });
    expect(await isCancelled.promise).toBe(true);
  },
);

test('a schedule that was removed while its process was cut off does not get its pause back', async () => {
  const { hf, other, link, pass } = await setUp();
  hf.schedule('s', '0 0 1 1 *', () => {});
  await pass(1_000);
  await other.schedules.pause('s');
  await pass(1_000);
  const partition = link.partition();
  link.cutStreams();
  await other.schedules.remove('s');
  await pass(1_000);
  partition.uninstall();
  await pass(60_000);
  expect(await other.schedules.list()).toMatchObject([{ name: 's', state: 'waiting' }]);
});
