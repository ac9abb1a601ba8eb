/**
 * A game server is paused before it hands out a unique sword. The control duplicates the sword even
 * though it writes in a Redis transaction.
 */
import { startRedis } from '#support/servers/redis.ts';
import { countStale } from './support/application.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'unique-sword',
  about: "two game servers for the same zone can't duplicate a unique sword",
  needs: { 'redis-server': 'redis-server' },
  expected: { swords: 1, 'stale writes rejected': 1 },
  controls: [withoutGuard('strike.ts', 'redis', { swords: 2 })],
  async drive(app, { cleanup }) {
    const redis = await startRedis({ appendFsync: 'always' });
    cleanup(() => redis.stop());
    app.env.REDIS_URL = redis.url;
    const [late] = await app.overtake(
      { bytes: 'the sword' },
      ['server-1', 'strike.ts alice'],
      ['server-2', 'strike.ts bob'],
    );
    const count = async (player: string) =>
      Number(await redis.command('LLEN', `{cave}:bag:${player}`));
    return {
      swords: (await count('alice')) + (await count('bob')),
      'stale writes rejected': countStale(late),
    };
  },
});
