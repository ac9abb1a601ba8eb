/**
 * A zone of a game is run by one server at a time, under a lock; its state is in Redis. The zone has one
 * dragon, and its killer gets the only sword. The first server is paused after it has computed that Alice
 * kills the dragon. Another server takes the zone over and gives the sword to Bob. Then the first one
 * resumes and gives it to Alice.
 *
 * Both servers write with MULTI, so each write is atomic. That does not help, because MULTI does not
 * compare tokens. The guard compares and writes in one atomic step.
 */

import { Redis } from 'ioredis';
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { guardRedis, type RedisHandle } from '../src/guard/redis/index.ts';
import type { Grant } from '../src/index.ts';
import { startRedis } from '../test/support/servers/redis.ts';
import {
  isWorker,
  openAuthority,
  outcomeOf,
  overtake,
  runWorker,
  underLock,
  Worker,
} from './support/worker.ts';

export const story: Story = {
  about: 'two servers of one game zone: one sword, or two of a sword that is unique',
  needs: { 'redis-server': 'redis-server' },
  async run(context) {
    const authority = await openAuthority(context);
    const redis = await startRedis();
    context.cleanup(() => redis.stop());
    const servers = await Worker.startAll(context, import.meta.url, authority, 'night', 'day');
    const results = await runOnce(context, servers, redis.url, true);
    const control = await runOnce(context, servers, redis.url, false);
    const ok = results.swords === 1 && results['deaths of the dragon'] === 1;
    const broke = Number(control.swords) > 1 && Number(control['deaths of the dragon']) > 1;
    return { ok: ok && broke, results, control };
  },
};

type Servers = Readonly<Record<'night' | 'day', Worker>>;

async function runOnce(
  context: Context,
  { night, day }: Servers,
  url: string,
  guarded: boolean,
): Promise<Results> {
  context.log(guarded ? 'Redis compares tokens:' : '\nRedis does not compare tokens:');
  const zone = guarded ? 'cave' : 'unguarded-cave';
  const redis = new Redis(url);
  try {
    await redis.set(`{${zone}}:dragon`, 'alive');
    const { refused } = await overtake(context, night, day, 'strike', { url, zone, guarded });
    const alice = await redis.lrange(`{${zone}}:bag of alice`, 0, -1);
    const bob = await redis.lrange(`{${zone}}:bag of bob`, 0, -1);
    context.log(`  Alice has [${alice}], Bob has [${bob}]`);
    return {
      swords: [...alice, ...bob].filter((item) => item === 'the sword').length,
      'deaths of the dragon': Number(await redis.get(`{${zone}}:deaths`)),
      'late writes refused': refused ? 1 : 0,
    };
  } finally {
    redis.disconnect();
  }
}

/** The player that kills the dragon, as each server has computed it. */
const HEROES: Readonly<Record<string, string>> = { night: 'alice', day: 'bob' };

if (isWorker) {
  await runWorker({
    strike: async ({ hf, name, pause }, { url, zone, guarded, pause: pauses }) => {
      const client = new Redis(String(url));
      let token = 0;
      // The pause comes after the last check in this process, so that only Redis can refuse the write.
      const pauseBefore = (words: readonly unknown[]): void => {
        if (pauses && words.includes('the sword')) pause({ token });
      };
      const guard = await guardRedis(
        ([command, ...words]) => {
          pauseBefore(words);
          return client.call(String(command), words);
        },
        { hf },
      );
      const unguarded: RedisHandle = {
        run: async (commands) => {
          pauseBefore(commands.flat());
          return (await client.multi(commands as unknown[][]).exec())!.map(([, answer]) => answer);
        },
      };
      const strike = async (redis: RedisHandle, grant: Grant): Promise<void> => {
        token = grant.token;
        const [dragon] = await redis.run([['get', `{${zone}}:dragon`]]);
        if (dragon !== 'alive') return;
        await redis.run([
          ['set', `{${zone}}:dragon`, 'dead'],
          ['incr', `{${zone}}:deaths`],
          ['rpush', `{${zone}}:bag of ${HEROES[name]}`, 'the sword'],
        ]);
      };
      const lock = String(zone);
      const verdict = await outcomeOf(() =>
        guarded
          ? guard.withLock(lock, strike)
          : underLock(hf, lock, (grant) => strike(unguarded, grant)),
      );
      client.disconnect();
      return { token, verdict };
    },
  });
}
