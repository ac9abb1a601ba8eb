/**
 * A buyer finds the last lamp in stock, and is frozen before Medusa reserves it. Another buyer
 * takes the lamp.
 */
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'medusa-locking',
  about: "a frozen Medusa process can't reserve the last item, or block another buyer",
  needs: POSTGRES_NEEDS,
  isStandalone: true,
  expected: { 'lamps reserved (1 in stock)': 1, 'reserved while the first buyer is frozen': 1 },
  outcome:
    "The second buyer reserved the only lamp, and the frozen buyer's reservation was rejected.",
  controls: [
    {
      name: 'without follow',
      change: 'provider.ts takes the same lock without follow',
      edits: [['provider.ts', '.follow(keys, ', '.locks.withLock(keys, ']],
      // Medusa locks the inventory row, so the frozen buyer blocks the second buyer instead of
      // causing an oversell.
      harm: { 'lamps reserved (1 in stock)': 1, 'reserved while the first buyer is frozen': 0 },
      damage:
        'The frozen buyer blocked the second buyer, and then reserved the lamp after its lock had expired.',
    },
  ],
  async drive(app, context) {
    const database = await startDatabase(app, context);
    await app.run('setup', 'setup.ts', { isQuiet: true });
    const countLamps = async (): Promise<number> => {
      const { stdout } = await database.psql(
        'select coalesce(sum(quantity), 0) from reservation_item',
      );
      app.highlight(`has ${stdout} of 1 lamp reserved`, 'database');
      return Number(stdout);
    };
    const first = app.start('first', 'buy.ts', {
      pauseAt: { bytes: 'insert into "reservation_item"' },
    });
    await first.paused();
    await app.run('second', 'buy.ts');
    const meanwhile = await countLamps();
    await first.resume();
    await first.ended();
    return {
      'reserved while the first buyer is frozen': meanwhile,
      'lamps reserved (1 in stock)': await countLamps(),
    };
  },
});
