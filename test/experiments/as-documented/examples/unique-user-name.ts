/**
 * People ask two servers for the same user name, while one of the servers is cut off from the
 * backend.
 */
import { startEtcd } from '#support/servers/etcd.ts';
import { startCuttableProxy } from '../../support/partition.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'unique-user-name',
  about: "two people can't register the same user name during a network partition",
  needs: { etcd: 'etcd-server' },
  expected: { 'owners of "ada"': 1, 'owners of "dora"': 1 },
  outcome: 'Berlin made its visitors wait out the partition, so each name has one owner.',
  controls: [
    {
      name: 'without waiting',
      change: 'a disconnected server confirms the name instead of making the visitor wait',
      edits: [['server.ts', "c.text('has to wait', 503)", "c.text('is yours')"]],
      harm: { 'owners of "ada"': 2 },
      damage: 'Each side of the partition gave "ada" away, so two accounts have that name.',
    },
  ],
  async drive(app, context) {
    const { port, stop } = await startEtcd();
    context.cleanup(stop);
    const network = await startCuttableProxy(context, port);
    const owners = { ada: new Set<string>(), dora: new Set<string>() };
    const open = async (city: string, backendPort: number) => {
      const url = await app.assignPort('PORT');
      await app.serve(city, 'server.ts', {
        env: { HOLDFAST_URL: `etcd://127.0.0.1:${backendPort}` },
      });
      return async (name: keyof typeof owners): Promise<void> => {
        const response = await fetch(`${url}/accounts/${name}-of-${city}/name/${name}`, {
          method: 'PUT',
        });
        app.say(`"${name}" ${await response.text()}`, city);
        if (response.ok) owners[name].add(city);
      };
    };
    const [berlin, rome] = [await open('berlin', network.port), await open('rome', port)];
    network.cut();
    app.say('is cut off', 'berlin');
    await Promise.all([berlin('ada'), berlin('dora'), rome('ada')]);
    network.heal();
    app.say('reconnects', 'berlin');
    await Promise.all([berlin('ada'), berlin('dora')]);
    return { 'owners of "ada"': owners.ada.size, 'owners of "dora"': owners.dora.size };
  },
});
