// A player draws the guild's sword by taking its lock, and sends that lock's grant to the dragon.
import { connect } from 'holdfast';
import { guardRedis } from 'holdfast/guard/redis';
import { Redis } from 'ioredis';

const { REDIS_URL = 'redis://127.0.0.1:6379', DRAGON_URL = 'http://127.0.0.1:8080' } = process.env;
const [guild = 'blue', player = 'alice'] = process.argv.slice(2);

await using locks = await connect(REDIS_URL, { ttl: '3s' });
const client = new Redis(REDIS_URL);
try {
  const world = await guardRedis(client, { locks });
  await world.withLock('sword', async (redis, grant) => {
    const [swords] = await redis.run([['llen', `{sword}:armory:${guild}`]]);
    if (swords === 0) return console.log('finds the armory empty');
    console.log(`draws the sword and strikes with token ${grant.token}`);
    const body = JSON.stringify({ guild, player, grant: String(grant) });
    const response = await fetch(`${DRAGON_URL}/strikes`, { method: 'POST', body });
    if (!response.ok) throw new Error(`The dragon responded with ${response.status}.`);
  });
} finally {
  client.disconnect();
}
