/** One customer keeps a lock, and two workers of another customer ask for the same name. */
import { startServer } from './support/services.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'isolated-tenants',
  about: 'two customers use one name for a lock: both can work, or one blocks the other',
  columns: ['a tenant each', 'one for both'],
  expected: { 'holders of the bakery': 1, 'holders of the florist': 1 },
  controls: [
    {
      change: 'all workers log in to one tenant',
      edits: [['worker.ts', "process.argv[2] ?? 'bakery'", "'bakery'"]],
      harm: { 'holders of the bakery': 1, 'holders of the florist': 0 },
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
      'holders of the bakery': await countHolders('bakery'),
      'holders of the florist': await countHolders('florist'),
    };
  },
});
