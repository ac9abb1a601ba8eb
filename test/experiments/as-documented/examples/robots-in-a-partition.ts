/**
 * Two of five robots are cut off from the etcd majority, but can still reach the charging pad. One
 * of them is charging, and the other is next in line.
 */
import { HOST_NEEDS, startHosts } from '../../support/hosts.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'robots-in-a-partition',
  about: 'robots use a charging pad one at a time during a network partition',
  needs: HOST_NEEDS,
  hasHosts: true,
  expected: { 'robots charging at once': 1, 'the minority gets the pad': false },
  outcome: "Robot 3 got the pad, and from then on, the pad didn't power any other robot.",
  controls: [
    withoutGuard('pad.ts', 'stream', {
      harm: { 'robots charging at once': 2 },
      damage: 'The pad kept powering robot 1 while it was also powering robot 3.',
    }),
  ],
  async drive(app, context) {
    const { network, url } = await startHosts(context, 5);
    Object.assign(app.env, { HOLDFAST_URL: url, PAD_HOST: network.hub });
    await app.assignPort('PAD_PORT');
    const pad = await app.serve('pad', 'pad.ts');
    const start = (n: number) =>
      app.start(`robot-${n}`, `robot.ts robot-${n}`, { within: network.locations[n - 1]!.within });
    start(1);
    await pad.printed(/robot-1/);
    const neighbor = start(2);
    await neighbor.printed(/waits/);
    await start(3).printed(/waits/);
    network.partition([0, 1]);
    app.highlight('Robots 1 and 2 are CUT OFF from the other three hosts.');
    // The pad's output stands in for its coil. Look at what it did after robot 3's first command.
    const [commands] = await pad.printed(/(robot-3.*?){4}/s);
    const robots = [...new Set(commands.match(/robot-\d/g))].sort();
    app.highlight(`is powering ${robots.join(' AND ')}`, 'pad');
    return {
      'robots charging at once': robots.length,
      'the minority gets the pad': neighbor.output.includes('has the pad'),
    };
  },
});
