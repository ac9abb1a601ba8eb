/** The example partitions its own etcd cluster, so this story only has to check the outcome. */
import { countStale } from './support/application.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'majority-quorum',
  about:
    'a partition isolates the leader of a three-member etcd cluster, and its client is fenced off',
  needs: { etcd: 'etcd-server' },
  expected: {
    'the minority grants a lock': false,
    'the majority grants a higher token': true,
    'stale writes rejected': 1,
    'balance at the end': 150,
  },
  outcome:
    "Only the majority granted the lock, and Bob's balance of 150 survived Alice's stale write.",
  controls: [
    withoutGuard('partition.ts', 'file', {
      harm: { 'balance at the end': 70 },
      damage:
        "etcd handed the lock over correctly, but Alice's stale write still replaced Bob's 150 with 70.",
    }),
  ],
  async drive(app, { cleanup }) {
    const program = app.start('npm start', 'partition.ts', {
      env: { ACCOUNT_DIRECTORY: app.path('account') },
      highlight: /network splits|stale write/,
    });
    // Send SIGTERM rather than SIGKILL, so that the program can stop the etcd members it started.
    cleanup(() => program.stop());
    const output = await program.succeeded();
    const tokenOf = (client: string) =>
      Number(new RegExp(`${client} gets the lock with token (\\d+)`).exec(output)![1]);
    return {
      'the minority grants a lock': !output.includes("The minority can't grant a lock"),
      'the majority grants a higher token': tokenOf('Bob') > tokenOf('Alice'),
      'stale writes rejected': countStale(output),
      'balance at the end': Number(app.read('account/balance')),
    };
  },
});
