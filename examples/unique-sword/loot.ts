// The first guild to open the chest gets the only sword for its armory.
import { connect } from 'holdfast';
import { guardRedis } from 'holdfast/guard/redis';
import { Redis } from 'ioredis';

const { REDIS_URL = 'redis://127.0.0.1:6379' } = process.env;
const guild = process.argv[2] ?? 'blue';

await using locks = await connect(REDIS_URL, { ttl: '3s' });
const client = new Redis(REDIS_URL);
try {
  const world = await guardRedis(client, { locks });
  await world.withLock('sword', async (redis, { token }) => {
    const [chest] = await redis.run([['get', '{sword}:chest']]);
    if (chest === 'empty') return console.log('finds the chest empty');
    await redis.run([
      ['set', '{sword}:chest', 'empty'],
      ['rpush', `{sword}:armory:${guild}`, 'the sword'],
    ]);
    console.log(`gives the sword to the ${guild} guild with token ${token}`);
  });
} finally {
  client.disconnect();
}
