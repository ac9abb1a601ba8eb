/**
 * Two regions each have a Varnish and an elected leader. Two purges reach them out of order, while the
 * origin server still has the older page. Between the two purges, the east's leader is killed.
 */
import { writeFileSync } from 'node:fs';
import { startVarnish } from '#support/servers/cache.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { endProcess } from '../../support/hosts.ts';
import { type Application, countStale } from './support/application.ts';
import { defineStory, withoutGuard } from './support/story.ts';

const REGIONS = ['east', 'west'];
const PAGE_FILE = 'pages/news.json';

export const story = defineStory({
  name: 'purges-that-overtake',
  about: 'two regions keep the newest page, despite out-of-order purges and a leader failover',
  needs: { varnishd: 'varnish' },
  expected: {
    'pages after the newer purge': 'east: new, west: new',
    'pages at the end': 'east: new, west: new',
    'leaders that reject the older purge': 2,
  },
  outcome:
    "Both regions kept the new page, and the east's new leader rejected the older purge too.",
  controls: [
    withoutGuard('leader.ts', 'cache', {
      harm: {
        'pages after the newer purge': 'east: new, west: new',
        'pages at the end': 'east: old, west: old',
      },
      damage: 'Both caches went back to the old page, and kept it after the origin had caught up.',
    }),
  ],
  async drive(app, context) {
    const caches = await startCaches(app, context);
    await app.serve('origin', 'origin.ts', { isQuiet: true });
    const east = app.start('east-1', 'leader.ts east');
    const west = app.start('west-1', 'leader.ts west');
    await Promise.all([east.printed(/leads/), west.printed(/leads/)]);
    const standby = app.start('east-2', 'leader.ts east');
    await standby.printed(/is a candidate/);
    const read = async (): Promise<string> => {
      const pages = caches.map(
        async (url, i) => `${REGIONS[i]}: ${await (await fetch(`${url}/news`)).text()}`,
      );
      return (await Promise.all(pages)).join(', ');
    };

    const anna = app.start('anna', 'edit.ts old', { pauseAt: { line: 'outbox.purge' } });
    await anna.paused();
    const older = app.read(PAGE_FILE);
    app.say(`serve ${await read()}`, 'caches');
    await app.run('ben', 'edit.ts new');
    const [newer, purged] = [app.read(PAGE_FILE), await read()];
    app.say(`serve ${purged}`, 'caches');

    await endProcess(east.child);
    app.highlight('is KILLED', 'east-1');
    await standby.printed(/leads/);

    app.highlight('serves the older page again, like a lagging replica', 'origin');
    writeFileSync(app.path(PAGE_FILE), older);
    await anna.resume();
    const late = await anna.succeeded();
    app.say(`serve ${await read()}`, 'caches');
    app.say('has caught up', 'origin');
    writeFileSync(app.path(PAGE_FILE), newer);
    const final = await read();
    app.highlight(`serve ${final}`, 'caches');
    return {
      'pages after the newer purge': purged,
      'pages at the end': final,
      'leaders that reject the older purge': countStale(late),
    };
  },
});

/** Starts a Varnish in each region, and returns their URLs. */
async function startCaches(app: Application, { cleanup }: Context): Promise<string[]> {
  await app.assignPort('ORIGIN_PORT');
  for (const prefix of REGIONS.map((region) => region.toUpperCase())) {
    for (const name of ['BACKEND_PORT', 'PURGE_PORT']) await app.assignPort(`${prefix}_${name}`);
  }
  await app.run('setup', 'configure.ts');
  const urls: string[] = [];
  for (const region of REGIONS) {
    const varnish = await startVarnish(app.read(`${region}.vcl`));
    cleanup(() => varnish.stop());
    app.env[`${region.toUpperCase()}_CACHE_URL`] = varnish.url;
    urls.push(varnish.url);
  }
  return urls;
}
