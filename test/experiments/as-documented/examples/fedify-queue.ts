/**
 * Runs Fedify's own test suite for message queues. Then has Fedify deliver a post's Create and
 * Delete activities to a slow server, where they must arrive in order.
 */
import type { Application } from './support/application.ts';
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'fedify-queue',
  about: "Fedify's queue suite passes, and a Delete can't overtake its Create",
  needs: POSTGRES_NEEDS,
  isStandalone: true,
  expected: {
    testMessageQueue: 'passed',
    'testMessageQueue with slow handlers': 'passed',
    'deleted posts still visible': 0,
  },
  outcome: "Fedify's suite passed, and the remote server applied the Create before the Delete.",
  controls: [
    {
      name: 'without ordering keys',
      change: 'queue.ts drops the ordering key',
      edits: [['queue.ts', 'orderingKey ? shorten(orderingKey) : undefined', 'undefined']],
      harm: {
        'testMessageQueue with slow handlers': 'out of order',
        'deleted posts still visible': 1,
      },
      damage: 'The Delete overtook its Create, so the remote server still shows the deleted post.',
    },
  ],
  async drive(app, context) {
    await startDatabase(app, context);
    const delivery = await app.run('deliver', 'deliver.ts');
    return {
      testMessageQueue: await runSuite(app, 'conformance.ts'),
      'testMessageQueue with slow handlers': await runSuite(app, 'conformance.ts --slow'),
      'deleted posts still visible': Number(/still visible: (\d+)/.exec(delivery)?.[1]),
    };
  },
});

/**
 * Runs Fedify's suite. Ordering failures get their own result, so that the control can't count a
 * crash or a timeout as the damage it's looking for.
 */
async function runSuite(app: Application, command: string): Promise<string> {
  const suite = app.start('suite', command);
  const output = await suite.ended();
  if (output.includes('should be processed in order')) return 'out of order';
  await suite.succeeded();
  return output.includes('testMessageQueue passed') ? 'passed' : 'unfinished';
}
