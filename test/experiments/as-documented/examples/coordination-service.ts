/**
 * Two etcd clients race to change one key on `holdfast server run`, and a third continues after the
 * server is killed. Then a host dies, and two watchers must see the same changes in the same order.
 */
import type { Results } from '../../../../scripts/experiment.ts';
import { eventually } from '../../../support/waiting.ts';
import type { Application } from './support/application.ts';
import { startServer } from './support/services.ts';
import { defineStory } from './support/story.ts';

/** Five times the TTL in heartbeat.ts. */
const EXPIRY_MS_MAX = 10_000;

export const story = defineStory({
  name: 'coordination-service',
  about: 'etcd clients use compare-and-set, leases, and watches without missing a change',
  columns: ['as written', 'changed'],
  expected: {
    'hosts after a restart': 'b,a,c',
    'the dead host is reported': true,
    'both watchers see one order': true,
  },
  controls: [
    {
      change: 'the transaction accepts any revision',
      edits: [['register.ts', "'==', present?.mod_revision ?? 0", "'>', -1"]],
      harm: { 'hosts after a restart': 'a,c' },
    },
    {
      change: "the host's key isn't attached to its lease",
      edits: [['heartbeat.ts', 'lease.put', 'etcd.put']],
      harm: { 'the dead host is reported': false },
    },
    {
      change: "a watcher that connects late doesn't catch up from a revision",
      edits: [['watch.ts', '.startRevision(revision)', '']],
      harm: { 'both watchers see one order': false },
    },
  ],
  async drive(app) {
    const { program, port } = await startServer(app, './data');
    app.env.ETCD_URL = `http://127.0.0.1:${port}`;
    await app.overtake(
      { line: 'etcd.if' },
      ['host-a', 'register.ts a'],
      ['host-b', 'register.ts b'],
    );
    program.child.kill('SIGKILL');
    await program.ended();
    app.say('is killed and restarted', 'server');
    app.env.ETCD_URL = `http://127.0.0.1:${(await startServer(app, './data')).port}`;
    return {
      'hosts after a restart': /stores (.*)/.exec(await app.run('host-c', 'register.ts c'))![1]!,
      ...(await watchHostDie(app)),
    };
  },
});

async function watchHostDie(app: Application): Promise<Results> {
  const early = app.start('early', 'watch.ts');
  await early.printed(/is watching/);
  const host = app.start('host-a', 'heartbeat.ts a');
  const [, revision] = await early.printed(/revision (\d+): hosts\/a is up/);
  host.child.kill('SIGKILL');
  app.say('is killed', 'host-a');
  const late = app.start('late', `watch.ts ${revision}`);
  await late.printed(/is watching/);
  const isReported = () => early.output.includes('hosts/a is down');
  await eventually(isReported, 'the expiry', EXPIRY_MS_MAX).catch(() => {});

  // Changes arrive in order, so a watcher that has seen this one has seen everything before it.
  app.start('host-b', 'heartbeat.ts b');
  const [first, second] = await Promise.all(
    [early, late].map(async (watcher) => (await watcher.printed(/revision.*hosts\/b is up/s))[0]),
  );
  return {
    'the dead host is reported': isReported(),
    'both watchers see one order': first === second,
  };
}
