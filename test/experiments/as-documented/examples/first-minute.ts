/** Anna is paused between reading and writing the balance, while Ben makes a deposit. */
import { countStale } from './support/application.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'first-minute',
  about: "a guard rejects a paused lock holder's stale write, which would have erased a deposit",
  expected: { 'balance at the end': 180, 'stale writes rejected': 1 },
  outcome:
    'Both deposits were saved, because Anna started over after the guard rejected her write.',
  controls: [
    withoutGuard('deposit.ts', 'file', {
      harm: { 'balance at the end': 130, 'stale writes rejected': 0 },
      damage: "Ben's deposit is gone. Anna's stale write left the balance at 130 instead of 180.",
    }),
  ],
  async drive(app) {
    app.say(
      'The balance starts at 100. Anna deposits 30 and Ben deposits 50, so it should end at 180.',
    );
    const [late] = await app.overtake(
      { line: 'files.write' },
      ['anna', 'deposit.ts 30'],
      ['ben', 'deposit.ts 50'],
    );
    const balance = Number(app.read('account/balance'));
    app.highlight(`has a balance of ${balance}`, 'account');
    return {
      'balance at the end': balance,
      'stale writes rejected': countStale(late),
    };
  },
});
