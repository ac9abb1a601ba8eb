/**
 * People ask two servers for the same user name, while one of the servers is cut off from the
 * backend.
 */
import { readdirSync } from 'node:fs';
import { startEtcd } from '#support/servers/etcd.ts';
import { startCuttableProxy } from '../../support/partition.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'unique-user-name',
  about: "two people can't register the same user name during a network partition",
  needs: { etcd: 'etcd-server' },
  expected: { 'accounts named "ada"': 1, 'accounts named "dora"': 1 },
  outcome: 'Berlin made its visitors wait out the partition, so each name has one owner.',
  controls: [
    {
      name: 'without waiting for the backend',
      change: "a server that's cut off only checks the names that it has assigned itself",
      edits: [
        ['server.ts', 'const app =', "const own = await connect('memory:');\nconst app ="],
        [
          'server.ts',
          "{ waitTimeout: '3s' })",
          "{ waitTimeout: '3s' }).catch((error) => { if (error.code !== 'unavailable') throw error; return own.unique(name).claim(account); })",
        ],
      ],
      harm: { 'accounts named "ada"': 2 },
      damage: 'Each side of the partition gave "ada" away, so two accounts have that name.',
    },
  ],
  async drive(app, context) {
    const { port, stop } = await startEtcd();
    context.cleanup(stop);
    const network = await startCuttableProxy(context, port);
    const open = async (city: string, backendPort: number) => {
      const url = await app.assignPort('PORT');
      await app.serve(city, 'server.ts', {
        env: { HOLDFAST_URL: `etcd://127.0.0.1:${backendPort}` },
      });
      return async (name: string): Promise<void> => {
        const response = await fetch(`${url}/accounts/${name}-of-${city}/name/${name}`, {
          method: 'PUT',
        });
        app.say(`is asked for "${name}", and responds "${await response.text()}"`, city);
      };
    };
    const [berlin, rome] = [await open('berlin', network.port), await open('rome', port)];
    network.cut();
    app.highlight('is CUT OFF from the backend', 'berlin');
    await Promise.all([berlin('ada'), berlin('dora'), rome('ada')]);
    network.heal();
    app.highlight('reconnects, and its visitors try again', 'berlin');
    await Promise.all([berlin('ada'), berlin('dora')]);
    const findAccounts = (name: string): string[] =>
      readdirSync(app.path('accounts')).filter((one) => app.read(`accounts/${one}`) === name);
    app.highlight(`"ada" belongs to ${findAccounts('ada').join(' AND ')}`, 'accounts');
    return {
      'accounts named "ada"': findAccounts('ada').length,
      'accounts named "dora"': findAccounts('dora').length,
    };
  },
});
