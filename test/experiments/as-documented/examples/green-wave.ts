/**
 * The traffic light coordinator is paused just before it turns a side road's light green.
 * Meanwhile, one of the three etcd members restarts.
 */
import { freePort } from '#support/servers/daemon.ts';
import { startEtcdCluster } from '#support/servers/etcd.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'green-wave',
  about: "a deposed traffic light coordinator can't give two crossing roads a green light",
  needs: { etcd: 'etcd-server' },
  expected: { 'conflicting greens': 0 },
  outcome: 'The light ignored the former coordinator, so only one road had green at a time.',
  controls: [
    withoutGuard('light.ts', 'stream', {
      harm: { 'conflicting greens': 1 },
      damage: 'The light obeyed both coordinators, and gave two crossing roads green at once.',
    }),
  ],
  async drive(app, { cleanup }) {
    const cluster = await startEtcdCluster(3);
    cleanup(() => cluster.stop());
    app.env.HOLDFAST_URL = `etcd://${cluster.urls.map((url) => new URL(url).host)}`;
    const ports = [await freePort(), await freePort(), await freePort()];
    const lights = await Promise.all(
      ports.map((port, i) =>
        app.serve(
          `light-${i + 1}`,
          `light.ts ${port}`,
          i > 0 ? { isQuiet: true } : { highlight: /AND/ },
        ),
      ),
    );
    const command = `coordinator.ts ${ports.join(' ')}`;
    const former = app.start('former', command, { pauseAt: { bytes: 'green side' } });
    await former.paused();

    await cluster.members[2]!.kill();
    const rebooted = await cluster.members[2]!.restart();
    cleanup(() => rebooted.stop());
    app.highlight('has a member KILLED, which restarts with the votes that it saved', 'etcd');
    app.start('next', command);
    const first = lights[0]!;
    await first.printed(/green main.*green main/s);
    await former.resume();
    await first.printed(/green main.*green main.*red/s);
    // A light's output stands in for its lamps.
    return { 'conflicting greens': first.output.match(/AND/g)?.length ?? 0 };
  },
});
