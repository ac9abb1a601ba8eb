/**
 * Ada pays for seat 7, and her box office is then frozen until Ben has reserved and bought that
 * seat. Meanwhile, Eva buys seat 8, and Kim buys seat 9 after another customer's checkout crashes.
 */
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory } from './support/story.ts';

const STALE = /Stale fencing token (\d+): this resource has already seen token (\d+)/;

export const story = defineStory({
  name: 'seats',
  about: "a frozen checkout's stale fencing token is rejected, so its seat is only sold once",
  needs: POSTGRES_NEEDS,
  expected: {
    'owners of seat 7': 'ben',
    'owners of seat 8': 'eva',
    'owners of seat 9': 'kim',
    "ada's token is rejected as older than ben's": true,
    'ada is told that she has the seat': false,
    'ada is refunded': true,
  },
  outcome: 'Seat 7 was only sold to Ben, and Ada got her money back.',
  controls: [
    {
      name: 'without the guard',
      change: 'sell.ts confirms the sale without checking the fencing token',
      edits: [['sell.ts', 'holdfast.withFence(reservation, sell, { lock })', 'sell(pool)']],
      harm: { 'owners of seat 7': 'ada, ben' },
      damage: 'Seat 7 was sold twice. The sales table has both Ada and Ben in it.',
    },
  ],
  async drive(app, context) {
    const database = await startDatabase(app, context);
    const opera = app.start('opera', 'sell.ts 7 ada', { pauseAt: { line: 'await confirm(' } });
    await opera.paused();
    const [ben] = await Promise.all([
      app.run('station', 'sell.ts 7 ben'),
      app.run('airport', 'sell.ts 8 eva'),
    ]);
    await opera.resume();
    const ada = await opera.succeeded();

    const kiosk = app.start('kiosk', 'sell.ts 9 joe', { pauseAt: { line: 'await charge(' } });
    process.kill(await kiosk.paused(), 'SIGKILL');
    app.highlight('is KILLED', 'kiosk');
    await app.run('station', 'sell.ts 9 kim');

    const owners = async (seat: number): Promise<string> => {
      const { stdout } = await database.psql(
        `select customer from sales where seat = ${seat} order by 1`,
      );
      return stdout.replaceAll('\n', ', ');
    };
    const [, older, newer] = STALE.exec(ada) ?? [];
    return {
      'owners of seat 7': await owners(7),
      'owners of seat 8': await owners(8),
      'owners of seat 9': await owners(9),
      "ada's token is rejected as older than ben's":
        Number(older) < Number(newer) &&
        ada.includes(`with fencing token ${older}`) &&
        ben.includes(`with fencing token ${newer}`),
      'ada is told that she has the seat': ada.includes('sells seat'),
      'ada is refunded': ada.includes('refunds'),
    };
  },
});
