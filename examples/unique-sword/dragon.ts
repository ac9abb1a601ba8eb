// Decides which strikes count. A strike needs the sword's newest fencing token, which works once.
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { HoldfastError } from 'holdfast';
import { guardRedis } from 'holdfast/guard/redis';
import { Redis } from 'ioredis';

const { REDIS_URL = 'redis://127.0.0.1:6379', PORT = 8080 } = process.env;

interface Strike {
  readonly guild: string;
  readonly player: string;
  readonly grant: string;
}

const client = new Redis(REDIS_URL);
const world = await guardRedis(client, { lock: 'sword' });
await client.setnx('{sword}:dragon:health', 1000);

/** Checks the token, consumes the sword, and wounds the dragon, all in one atomic step. */
async function takeStrike({ guild, player, grant }: Strike): Promise<void> {
  const commands = [
    ['lpop', `{sword}:armory:${guild}`],
    ['decrby', '{sword}:dragon:health', 300],
    ['rpush', '{sword}:dragon:wounds', player],
  ];
  const [, health] = await world.withFence(grant, (redis) =>
    redis.run(commands, { rule: 'single-use' }),
  );
  console.log(`is wounded by ${player}, and has ${health} health left`);
}

createServer(async (request, response) => {
  try {
    await takeStrike((await json(request)) as Strike);
  } catch (error) {
    console.log(`rejects a strike: ${(error as Error).message}`);
    response.statusCode = HoldfastError.is(error, 'stale-token') ? 409 : 500;
  }
  response.end();
}).listen(Number(PORT), '127.0.0.1', () => console.error(`listening on ${PORT}`));
