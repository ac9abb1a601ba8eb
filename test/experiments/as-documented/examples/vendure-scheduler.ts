/**
 * One Vendure worker is frozen just before it creates a product, and another just before it
 * enqueues a job. A third worker takes over both tasks.
 */
import pg from 'pg';
import { eventually } from '#support/waiting.ts';
import { createHoldfast } from '../../../../packages/holdfast/src/database/postgres/index.ts';
import { PATIENCE_MS } from './support/program.ts';
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory } from './support/story.ts';

const FREEZES = [
  { worker: 'first', task: 'daily-deal', bytes: 'INSERT INTO "product_translation"' },
  { worker: 'second', task: 'newsletter', bytes: 'INSERT INTO "job_record"' },
];

export const story = defineStory({
  name: 'vendure-scheduler',
  about: "frozen Vendure workers can't create a duplicate product or enqueue a duplicate job",
  needs: POSTGRES_NEEDS,
  isStandalone: true,
  expected: { products: 1, 'product names': 1, 'queued newsletters': 1 },
  outcome:
    "The database rejected both frozen workers' writes, so there's one product and one newsletter.",
  controls: [
    {
      name: 'without follow',
      change: 'strategy.ts runs the same jobs without follow',
      edits: [
        [
          'strategy.ts',
          '.follow(job, () => task.execute(this.injector))',
          '.outside(() => task.execute(this.injector))',
        ],
      ],
      harm: { products: 2, 'queued newsletters': 2 },
      damage:
        'Both frozen workers finished their tasks, so the product and the newsletter exist twice.',
    },
  ],
  async drive(app, context) {
    const database = await startDatabase(app, context);
    app.env.VENDURE_DISABLE_TELEMETRY = 'true';
    await app.run('setup', 'setup.ts', { isQuiet: true });
    const pool = new pg.Pool({ connectionString: database.url });
    const holdfast = await createHoldfast(pool);
    context.cleanup(() => holdfast.close().then(() => pool.end()));
    const frozen = [];
    for (const { worker, task, bytes } of FREEZES) {
      const program = app.start(worker, 'worker.ts', { pauseAt: { bytes } });
      await program.printed(/is ready/);
      const isStored = async () =>
        (await holdfast.schedules.list()).some(({ name }) => name === task);
      await eventually(isStored, `the schedule ${task}`, PATIENCE_MS);
      const { id } = await holdfast.schedules.trigger(task, { extra: true });
      await program.paused();
      frozen.push({ program, task, id });
    }
    app.start('third', 'worker.ts');
    for (const { task, id } of frozen) {
      const reach = (state: string) =>
        eventually(
          async () => (await holdfast.jobs.get(task, id))?.state === state,
          `${task} to be ${state}`,
          PATIENCE_MS,
        );
      // The tasks use `atMostOnce`, so an interrupted one fails until an operator forces a retry.
      await reach('failed');
      await holdfast.jobs.retry(task, id, { force: true });
      await reach('completed');
    }
    for (const { program } of frozen) {
      await program.resume();
      await program.printed(/creates the deal|queues the newsletter|Scheduled task .* failed/);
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
