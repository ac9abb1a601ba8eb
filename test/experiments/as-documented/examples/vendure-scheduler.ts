/** One worker is frozen before it creates a product, and one before it queues a job. A third runs both tasks. */
import { connect } from '../../../../packages/holdfast/src/index.ts';
import { eventually } from '../../../support/waiting.ts';
import { PATIENCE_MS } from './support/program.ts';
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory } from './support/story.ts';

const FREEZES = [
  { worker: 'first', task: 'daily-deal', bytes: 'INSERT INTO "product_translation"' },
  { worker: 'second', task: 'newsletter', bytes: 'INSERT INTO "job_record"' },
];

export const story = defineStory({
  name: 'vendure-scheduler',
  about: 'frozen Vendure workers create a product and queue a job: refused, or twice',
  needs: POSTGRES_NEEDS,
  isStandalone: true,
  columns: ['with follow', 'without'],
  expected: { products: 1, 'product names': 1, 'queued newsletters': 1 },
  controls: [
    {
      change: 'strategy.ts runs the same ticks without follow',
      edits: [
        [
          'strategy.ts',
          'this.db.follow(tick, () => task.execute(this.injector))',
          'task.execute(this.injector)',
        ],
      ],
      harm: { products: 2, 'queued newsletters': 2 },
    },
  ],
  async drive(app, context) {
    const database = await startDatabase(app, context);
    app.env.VENDURE_DISABLE_TELEMETRY = 'true';
    await app.run('setup', 'setup.ts', { isQuiet: true });
    const hf = await connect(database.url);
    context.cleanup(() => hf.close());
    const frozen = [];
    for (const { worker, task, bytes } of FREEZES) {
      const program = app.start(worker, 'worker.ts', { pauseAt: { bytes } });
      await program.printed(/is ready/);
      const isStored = async () => (await hf.schedules.list()).some(({ name }) => name === task);
      await eventually(isStored, `the schedule ${task}`, PATIENCE_MS);
      await hf.schedules.trigger(task);
      await program.paused();
      frozen.push({ program, task });
    }
    app.start('third', 'worker.ts');
    for (const { task } of frozen) await hf.schedules.run(task);
    for (const { program, task } of frozen) {
      await program.resume();
      // A worker reports to the history after its late task has ended, with or without follow.
      const hasEnded = async () =>
        (await hf.schedules.history(task)).some(({ refused }) => refused);
      await eventually(hasEnded, `the end of the late ${task}`, PATIENCE_MS);
    }
    const count = async (rows: string) =>
      Number((await database.psql(`select count(*) from ${rows}`)).stdout);
    return {
      products: await count('product'),
      'product names': await count('product_translation'),
      'queued newsletters': await count(`job_record where "queueName" = 'newsletter'`),
    };
  },
});
