/** Two purges reach Varnish in the wrong order, while the origin lags behind. */
import { writeFileSync } from 'node:fs';
import { startVarnish } from '../../../support/servers/cache.ts';
import { countStale } from './support/application.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'purges-that-overtake',
  about: 'two purges in the wrong order: readers get the newest page, or the old one for an hour',
  needs: { varnishd: 'varnish' },
  expected: {
    'page after the newer purge': 'new',
    'page in the end': 'new',
    'late purges refused': 1,
  },
  controls: [
    withoutGuard('agent.ts', 'cache', {
      'page after the newer purge': 'new',
      'page in the end': 'old',
    }),
  ],
  async drive(app, { cleanup }) {
    for (const name of ['ORIGIN_PORT', 'BACKEND_PORT', 'PURGE_PORT']) await app.assignPort(name);
    await app.run('setup', 'configure.ts');
    const varnish = await startVarnish(app.read('default.vcl'));
    cleanup(() => varnish.stop());
    app.env.CACHE_URL = varnish.url;
    await Promise.all([app.serve('origin', 'origin.ts'), app.serve('agent', 'agent.ts')]);
    const read = async (): Promise<string> => {
      const page = await (await fetch(`${varnish.url}/news`)).text();
      app.say(`gets "${page}"`, 'reader');
      return page;
    };

    const file = 'pages/news.json';
    const anna = app.start('anna', 'edit.ts old', { pauseAt: { line: 'outbox.purge' } });
    await anna.paused();
    const older = app.read(file);
    await read();
    await app.run('ben', 'edit.ts new');
    const [newer, purged] = [app.read(file), await read()];

    app.say('falls back to the older page, like a replica that lags', 'origin');
    writeFileSync(app.path(file), older);
    await anna.resume();
    const late = await anna.succeeded();
    await read();
    app.say('has caught up', 'origin');
    writeFileSync(app.path(file), newer);
    return {
      'page after the newer purge': purged,
      'page in the end': await read(),
      'late purges refused': countStale(late),
    };
  },
});
