/** The classic fencing scenario: token 33 reaches the storage service after token 34. */
import { systemClock } from '../../../../packages/holdfast/src/base/node/system.ts';
import { connect } from '../../../../packages/holdfast/src/index.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'storage-and-the-paused-client',
  about: 'a storage service rejects fencing token 33 because it has already seen token 34',
  expected: {
    tokens: '33, 34',
    'confirmed updates lost': 0,
    'token 33 is rejected because of 34': true,
  },
  outcome:
    "The storage service had seen token 34, so it rejected token 33 and kept client 2's update.",
  controls: [
    withoutGuard('storage.ts', 'http', {
      harm: { tokens: '33, 34', 'confirmed updates lost': 1 },
      damage:
        "The write with token 33 replaced the one with token 34, so client 2's update is gone.",
    }),
  ],
  async drive(app) {
    app.env.STORAGE_URL = await app.assignPort('PORT');
    await app.serve('storage', 'storage.ts');
    // Tokens in a new directory start at the time elapsed since 2020. Set the date back to get
    // small tokens like 33.
    const clock = { ...systemClock, wall: () => Date.UTC(2020, 0, 1) };
    await using locks = await connect(app.path('locks'), { backend: { clock } });
    for (let last = 0; last < 32;) last = await locks.withLock('list', ({ token }) => token);
    const first = app.start('client-1', 'client.ts milk', { pauseAt: { request: 'PUT /list' } });
    await first.paused();
    app.say("asks for the lock, and has to wait until client 1's lease expires", 'client-2');
    const second = await app.run('client-2', 'client.ts bread');
    await first.resume();
    const outputs = [await first.ended(), second] as const;
    const added = outputs.flatMap((output) => /has added (\w+)/.exec(output)?.[1] ?? []);
    const list = app.read('list.txt').split('\n');
    app.highlight(`has the list [${list}]`, 'storage');
    return {
      tokens: outputs.map((output) => /has token (\d+)/.exec(output)?.[1]).join(', '),
      'confirmed updates lost': added.filter((item) => !list.includes(item)).length,
      'token 33 is rejected because of 34': /Stale fencing token 33: .* seen token 34 /.test(
        outputs[0],
      ),
    };
  },
});
