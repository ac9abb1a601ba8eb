/** Two etcd clients change one key of `holdfast server run`. Then the server is killed, and a third client uses its successor. */
import { startServer } from './support/services.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'coordination-service',
  about: 'etcd clients share a list on holdfast server run: all hosts are in it, or one is lost',
  columns: ['with the comparison', 'without'],
  expected: { 'hosts after a restart': 'b,a,c' },
  controls: [
    {
      change: 'the transaction accepts any revision',
      edits: [['register.ts', "'==', present?.mod_revision ?? 0", "'>', -1"]],
      harm: { 'hosts after a restart': 'a,c' },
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
    app.say('is killed, and starts again', 'server');
    app.env.ETCD_URL = `http://127.0.0.1:${(await startServer(app, './data')).port}`;
    return {
      'hosts after a restart': /stores (.*)/.exec(await app.run('host-c', 'register.ts c'))![1]!,
    };
  },
});
