/** One customer holds a lock while two of another customer's workers request the same lock name. */
import { startServer } from './support/services.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'isolated-tenants',
  about: 'two tenants use the same lock name without blocking each other',
  columns: ['separate tenants', 'shared tenant'],
  expected: { 'bakery lock holders': 1, 'florist lock holders': 1 },
  controls: [
    {
      change: 'all workers log in as the same tenant',
      edits: [['worker.ts', "process.argv[2] ?? 'bakery'", "'bakery'"]],
      harm: { 'bakery lock holders': 1, 'florist lock holders': 0 },
    },
  ],
  async drive(app) {
    app.env.HOLDFAST_URL = `etcd://127.0.0.1:${(await startServer(app, './data')).port}`;
    await app.run('operator', 'sh setup.sh');
    const countHolders = async (tenant: string): Promise<number> => {
      const workers = [1, 2].map((i) => app.start(`${tenant}-${i}`, `worker.ts ${tenant}`));
      await Promise.all(workers.map((worker) => worker.printed(/holds|taken/)));
      return workers.filter(({ output }) => output.includes('holds')).length;
    };
    return {
      'bakery lock holders': await countHolders('bakery'),
      'florist lock holders': await countHolders('florist'),
    };
  },
});
