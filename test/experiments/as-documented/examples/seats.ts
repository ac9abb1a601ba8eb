/**
 * A box office sees that seat 7 is available, and is then paused while other offices sell seats 8
 * and 7.
 */
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'seats',
  about: 'two box offices try to sell the same seat, and only one succeeds',
  needs: POSTGRES_NEEDS,
  expected: {
    'owners of seat 7': 'ben',
    'owners of seat 8': 'eva',
    'ada is told that she has it': false,
  },
  controls: [withoutGuard('sell.ts', 'postgres', { 'owners of seat 7': 'ada, ben' })],
  async drive(app, context) {
    const database = await startDatabase(app, context);
    const opera = app.start('opera', 'sell.ts 7 ada', { pauseAt: { bytes: 'insert into sales' } });
    await opera.paused();
    await Promise.all([app.run('station', 'sell.ts 7 ben'), app.run('airport', 'sell.ts 8 eva')]);
    await opera.resume();
    const late = await opera.ended();
    const owners = async (seat: number): Promise<string> => {
      const { stdout } = await database.psql(
        `select customer from sales where seat = ${seat} order by 1`,
      );
      return stdout.replaceAll('\n', ', ');
    };
    return {
      'owners of seat 7': await owners(7),
      'owners of seat 8': await owners(8),
      'ada is told that she has it': late.includes('sells seat'),
    };
  },
});
