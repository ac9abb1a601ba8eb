/**
 * The sword is awarded and then consumed. First, a game server is paused before it hands the sword to
 * the red guild, and the blue guild gets it. Then two blue players strike the dragon: Alice's strike
 * arrives late, and the network delivers Bob's strike twice. Carol tries last, when the sword is gone.
 */
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { listen } from '#support/listening.ts';
import { startRedis } from '#support/servers/redis.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import type { Application } from './support/application.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'unique-sword',
  about: 'a unique sword is only awarded once, and only wounds the dragon once',
  needs: { 'redis-server': 'redis-server' },
  expected: {
    'swords awarded': 1,
    "the dragon's wounds": 'bob',
    "the dragon's health": 700,
  },
  outcome: "There was one sword, and it wounded the dragon once, with Bob's current token.",
  controls: [
    {
      ...withoutGuard('dragon.ts', 'redis', {
        harm: { "the dragon's wounds": 'bob, bob, alice', "the dragon's health": 100 },
        damage: "One sword wounded the dragon three times, including Alice's stale strike.",
      }),
      name: "without the dragon's guard",
      change: "dragon.ts uses a Redis transaction, but doesn't check fencing tokens",
    },
    {
      name: 'without single use',
      change: 'dragon.ts rejects older tokens, but accepts the current one any number of times',
      edits: [['dragon.ts', ", { rule: 'single-use' }", '']],
      harm: { "the dragon's wounds": 'bob, bob', "the dragon's health": 400 },
      damage: "One sword wounded the dragon twice, because the copy of Bob's strike counted too.",
    },
    {
      ...withoutGuard('loot.ts', 'redis', {
        harm: { 'swords awarded': 2 },
        damage: 'The unique sword was duplicated, and both guilds got one.',
        isLong: true,
      }),
      name: "without the chest's guard",
    },
  ],
  async drive(app, context) {
    const redis = await startRedis({ appendFsync: 'always' });
    context.cleanup(() => redis.stop());
    app.env.REDIS_URL = redis.url;
    app.env.DRAGON_URL = await app.assignPort('PORT');
    const dragon = await app.serve('dragon', 'dragon.ts');
    const countSwords = async (guild: string) =>
      Number(await redis.command('LLEN', `{sword}:armory:${guild}`));

    await app.overtake(
      { bytes: 'the sword' },
      ['server-1', 'loot.ts red', { isQuiet: true }],
      ['server-2', 'loot.ts blue'],
    );
    const [red, blue] = [await countSwords('red'), await countSwords('blue')];
    app.highlight(
      `counts the swords in each armory: red has ${red}, and blue has ${blue}`,
      'redis',
    );

    await app.overtake(
      { request: 'POST /strikes' },
      ['alice', 'strike.ts blue alice'],
      ['bob', 'strike.ts blue bob', { env: { DRAGON_URL: await startRepeater(app, context) } }],
    );
    await app.run('carol', 'strike.ts blue carol');
    await dragon.stop();
    const wounds = (
      (await redis.command('LRANGE', '{sword}:dragon:wounds', 0, -1)) as string[]
    ).join(', ');
    const health = Number(await redis.command('GET', '{sword}:dragon:health'));
    app.highlight(`has the dragon at ${health} of 1000 health, wounded by ${wounds}`, 'redis');
    return {
      'swords awarded': red + blue,
      "the dragon's wounds": wounds,
      "the dragon's health": health,
    };
  },
});

/**
 * Starts a proxy that delivers each strike to the dragon twice, and returns its URL. It only responds
 * afterward, so the player still holds the lock when the copy arrives.
 */
function startRepeater(app: Application, context: Context): Promise<string> {
  const server = createServer(async (request, response) => {
    const body = await text(request);
    const deliver = () => fetch(`${app.env.DRAGON_URL}${request.url}`, { method: 'POST', body });
    app.highlight("delivers Bob's strike TWICE", 'network');
    const { status } = await deliver();
    await deliver();
    response.writeHead(status).end();
  });
  return listen(context, server);
}
