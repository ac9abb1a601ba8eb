/**
 * Only the elected leader of a service writes the list of accepted orders, one object in an S3-like store.
 * It reads the list, adds an order and writes the list back. The first leader is paused between reading
 * and writing. The second replica is elected, adds an order and confirms it to the customer. Then the
 * first one resumes and overwrites the list, and the confirmed order is lost.
 *
 * The store has conditional writes, but a plain PUT does not use them. The guard does, and keeps the
 * leader's token with the object.
 */
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { guardObjects, type Objects } from '../src/guard/object/index.ts';
import { ObjectServer } from '../test/support/servers/object-server.ts';
import {
  isWorker,
  openAuthority,
  outcomeOf,
  overtake,
  runWorker,
  Worker,
} from './support/worker.ts';

const NAME = 'accepted';

export const story: Story = {
  about: 'a former leader writes once more: refused, or a confirmed order is lost',
  async run(context) {
    const authority = await openAuthority(context);
    const replicas = await Worker.startAll(context, import.meta.url, authority, 'red', 'blue');
    const results = await runOnce(context, replicas, true);
    const control = await runOnce(context, replicas, false);
    const ok = results['confirmed orders lost'] === 0 && results['late writes refused'] === 1;
    return { ok: ok && control['confirmed orders lost'] === 1, results, control };
  },
};

type Replicas = Readonly<Record<'red' | 'blue', Worker>>;

async function runOnce(
  context: Context,
  { red, blue }: Replicas,
  guarded: boolean,
): Promise<Results> {
  context.log(guarded ? 'With the guard at the object:' : '\nWith a plain PUT:');
  const server = await ObjectServer.start();
  context.cleanup(() => server.close());
  const details = { store: server.url, guarded, office: guarded ? 'orders' : 'control' };
  const { refused } = await overtake(context, red, blue, 'accept', details);
  const { list } = await blue.run('read', details);
  context.log(`  accepted orders in the store: ${list}`);
  return {
    'confirmed orders lost': String(list).includes('blue') ? 0 : 1,
    'late writes refused': refused ? 1 : 0,
  };
}

type Store = Pick<Objects, 'read' | 'write'>;

function plainStore(url: string): Store {
  return {
    read: async (name) => {
      const response = await fetch(`${url}/${name}`);
      return response.ok ? Buffer.from(await response.arrayBuffer()) : undefined;
    },
    write: async (name, data) =>
      void (await fetch(`${url}/${name}`, { method: 'PUT', body: String(data) })),
  };
}

if (isWorker) {
  await runWorker({
    accept: async ({ hf, name, pause }, { store, guarded, office, pause: pauses }) => {
      const url = String(store);
      const bucket = await guardObjects({ url }, { lock: 'orders' });
      await using leadership = await hf.election(String(office)).campaign({ value: name });
      const { token } = leadership;
      const accept = async (objects: Store): Promise<void> => {
        const before = (await objects.read(NAME)) ?? '';
        leadership.ensureHeld();
        if (pauses) pause({ token });
        await objects.write(NAME, `${before}[an order through ${name}]`);
      };
      const verdict = await outcomeOf(() =>
        guarded ? bucket.enter(leadership, accept) : accept(plainStore(url)),
      );
      return { token, verdict };
    },
    read: async (_stage, { store, guarded }) => {
      const url = String(store);
      const bucket = await guardObjects({ url }, { lock: 'orders' });
      return { list: String(await (guarded ? bucket.peek(NAME) : plainStore(url).read(NAME))) };
    },
  });
}
