/**
 * The old bot instance resumes while the new one is handling a message. The control has no guard,
 * so it replies twice even though it records which messages it has handled.
 */
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'bot-deployment',
  about: "a bot that's redeployed while handling a message replies only once",
  expected: { 'answers to "hello"': 1 },
  outcome: 'Each message got one reply, even though both instances were running.',
  controls: [
    withoutGuard('bot.ts', 'sqlite', {
      harm: { 'answers to "hello"': 2 },
      damage: 'The customer got two replies to "hello", one from each instance.',
    }),
  ],
  async drive(app) {
    const old = app.start('old', 'bot.ts', { pauseAt: { line: 'holdfast.effect' } });
    await old.paused();
    const next = app.start('new', 'bot.ts');
    await next.printed(/thinks about "hello"/);
    await old.resume();
    await next.printed(/answers "where/);
    return {
      'answers to "hello"': (old.output + next.output).match(/answers "hello"/g)?.length ?? 0,
    };
  },
});
