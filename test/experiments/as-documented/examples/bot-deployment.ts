/**
 * The old bot instance is frozen just before it sends a reply, and resumes after the new instance
 * has worked through the inbox.
 */
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'bot-deployment',
  about: "a bot that's redeployed while handling a message replies only once",
  expected: { 'replies to "hello"': 1, 'replies to "where is my order?"': 1 },
  outcome: 'Each message got one reply, even though both instances were running.',
  controls: [
    {
      name: 'without recording first',
      change: 'bot.ts only records a reply after sending it',
      edits: [
        [
          'bot.ts',
          'await holdfast.effect(',
          "if (!(await holdfast.effects.get('message-' + line))) await answer(message); await holdfast.effect(",
        ],
        ['bot.ts', '() => answer(message)', 'async () => {}'],
      ],
      harm: { 'replies to "hello"': 2 },
      damage: 'The customer got two replies to "hello", one from each instance.',
    },
  ],
  async drive(app) {
    const old = app.start('old', 'bot.ts', { pauseAt: { line: 'await appendFile' } });
    await old.paused();
    await app.start('new', 'bot.ts', { highlight: /^skips/ }).printed(/answers "where/);
    await old.resume();
    await old.printed(/answers "hello"/);
    const replies = app.read('outbox.txt').split('\n');
    app.highlight(`has "${replies.join('", "')}"`, 'outbox');
    const count = (message: string) => replies.filter((one) => one === `Re: ${message}`).length;
    return {
      'replies to "hello"': count('hello'),
      'replies to "where is my order?"': count('where is my order?'),
    };
  },
});
