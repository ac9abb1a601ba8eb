/** Anna is paused between her read and her write, until Ben has made his deposit. */
import { countStale } from './support/application.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'first-minute',
  about: 'a paused holder resumes and writes: refused by a guard; without one, a deposit is lost',
  expected: { 'balance at the end': 180, 'stale writes refused': 1 },
  controls: [withoutGuard('deposit.ts', 'file', { 'balance at the end': 130 })],
  async drive(app) {
    app.say('The account has 100. Anna deposits 30 and Ben 50, so 180 is right.');
    const [late] = await app.overtake(
      { line: 'files.write' },
      ['anna', 'deposit.ts 30'],
      ['ben', 'deposit.ts 50'],
    );
    return {
      'balance at the end': Number(app.read('account/balance')),
      'stale writes refused': countStale(late),
    };
  },
});
