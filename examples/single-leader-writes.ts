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
import { ObjectGuard } from '../src/guard/object/index.ts';
import { ObjectServer } from '../src/testing/object-server.ts';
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

/** Opens the list with or without the guard. */
async function openList(store: string, guarded: boolean) {
  const guard = guarded
    ? await ObjectGuard.open({ lock: 'orders', store: { url: store } })
    : undefined;
  return {
    read: async (): Promise<string> => {
      if (guard) return String((await guard.read(NAME))?.data ?? '');
      const response = await fetch(`${store}/${NAME}`);
      return response.ok ? await response.text() : '';
    },
    write: async (grant: string, body: string): Promise<void> => {
      if (guard) await guard.write(grant, NAME, body);
      else await fetch(`${store}/${NAME}`, { method: 'PUT', body });
    },
  };
}

if (isWorker) {
  await runWorker({
    accept: async ({ hf, name, pause }, { store, guarded, office, pause: pauses }) => {
      const list = await openList(String(store), Boolean(guarded));
      const leadership = await hf.election(String(office)).campaign({ value: name });
      const { token } = leadership;
      const before = await list.read();
      leadership.ensureHeld();
      // Made before the pause, like a request that is already on its way. Only the mark in the store can refuse it.
      const grant = String(leadership);
      if (pauses) pause({ token });
      const verdict = await outcomeOf(() =>
        list.write(grant, `${before}[an order through ${name}]`),
      );
      await leadership.release();
      return { token, verdict };
    },
    read: async (_stage, { store, guarded }) => {
      const list = await openList(String(store), Boolean(guarded));
      return { list: await list.read() };
    },
  });
}
