/**
 * A leader is paused between reading and writing the list of orders, and another one is elected.
 */
import { ObjectServer } from '#support/servers/object-server.ts';
import { countStale } from './support/application.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'single-leader-writes',
  about: "a deposed leader can't overwrite an order that its successor confirmed",
  expected: { 'confirmed orders lost': 0, 'stale writes rejected': 1 },
  outcome:
    "The bucket rejected the former leader's upload, and still has the order that blue confirmed.",
  controls: [
    withoutGuard('accept.ts', 'object', {
      harm: { 'confirmed orders lost': 1 },
      damage: "The former leader's upload erased order-2, which blue had already confirmed.",
    }),
  ],
  async drive(app, { cleanup }) {
    const store = await ObjectServer.start();
    cleanup(() => store.close());
    app.env.BUCKET_URL = store.url;
    const outputs = await app.overtake(
      // Only an upload has this field. The guard's earlier requests just store the fencing token.
      { request: 'content' },
      ['red', 'accept.ts order-1'],
      ['blue', 'accept.ts order-2'],
    );
    const { content } = JSON.parse(await (await fetch(`${store.url}/accepted`)).text());
    const stored = Buffer.from(content.base64, 'base64').toString();
    app.highlight(`has the list [${stored.match(/order-\d/g)}]`, 'bucket');
    const confirmed = outputs.flatMap((output) => /confirms (\S+)/.exec(output)?.[1] ?? []);
    return {
      'confirmed orders lost': confirmed.filter((order) => !stored.includes(order)).length,
      'stale writes rejected': countStale(outputs[0]),
    };
  },
});
