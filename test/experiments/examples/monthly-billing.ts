/** A replica is paused between its second payment and the bill. The control has the same schedule and checkpoints. */
import { connect } from '../../../packages/holdfast/src/index.ts';
import { eventually } from '../../support/waiting.ts';
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'monthly-billing',
  about: 'the replica that runs the monthly billing is paused: one bill each, or two',
  needs: POSTGRES_NEEDS,
  expected: { 'customers billed': 3, bills: 3, 'payments of ben': 1 },
  controls: [
    withoutGuard('service.ts', 'postgres', { 'customers billed': 3, 'payments of ben': 2 }),
  ],
  async drive(app, context) {
    const database = await startDatabase(app, context);
    app.env.PROVIDER_URL = await app.assignPort('PORT');
    const provider = await app.serve('provider', 'provider.ts');
    const red = app.start('red', 'service.ts', {
      pauseAt: { line: 'if (!answer.ok)', skip: 1 },
    });
    await red.printed(/waits/);
    await using hf = await connect(database.url);
    await eventually(async () => (await hf.schedules.list()).length > 0, 'the schedule');
    const tick = app.start('operator', `holdfast cron run billing --url ${database.url}`);
    await red.paused();
    app.start('blue', 'service.ts');
    await tick.succeeded();
    await red.resume();
    await red.stop();
    const count = async (what: string) =>
      Number((await database.psql(`select count(${what}) from bills`)).stdout);
    return {
      'customers billed': await count('distinct customer'),
      bills: await count('*'),
      'payments of ben': provider.output.match(/charges ben/g)!.length,
    };
  },
});
