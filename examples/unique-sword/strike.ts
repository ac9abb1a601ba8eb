// The first player to strike the zone's dragon gets the only sword.
import { connect } from 'holdfast';
import { guardRedis } from 'holdfast/guard/redis';
import { Redis } from 'ioredis';

const { REDIS_URL = 'redis://127.0.0.1:6379' } = process.env;
const player = process.argv[2] ?? 'alice';

await using locks = await connect(REDIS_URL, { ttl: '3s' });
const client = new Redis(REDIS_URL);
try {
  const world = await guardRedis(client, { locks });
  await world.withLock('cave', async (redis) => {
    const [dragon] = await redis.run([['get', '{cave}:dragon']]);
    if (dragon === 'dead') return console.log('finds the dragon dead');
    await redis.run([
      ['set', '{cave}:dragon', 'dead'],
      ['rpush', `{cave}:bag:${player}`, 'the sword'],
    ]);
    console.log(`gives the sword to ${player}`);
  });
} finally {
  client.disconnect();
}
