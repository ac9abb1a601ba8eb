/**
 * Two cache purges reach Varnish out of order, while the origin server still has the older page.
 */
import { writeFileSync } from 'node:fs';
import { startVarnish } from '#support/servers/cache.ts';
import { countStale } from './support/application.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'purges-that-overtake',
  about: 'readers get the newest page, even though two cache purges arrive out of order',
  needs: { varnishd: 'varnish' },
  expected: {
    'page after the newer purge': 'new',
    'final page': 'new',
    'stale purges rejected': 1,
  },
  controls: [
    withoutGuard('agent.ts', 'cache', {
      'page after the newer purge': 'new',
      'final page': 'old',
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

    app.say('serves the older page again, like a lagging replica', 'origin');
    writeFileSync(app.path(file), older);
    await anna.resume();
    const late = await anna.succeeded();
    await read();
    app.say('has caught up', 'origin');
    writeFileSync(app.path(file), newer);
    return {
      'page after the newer purge': purged,
      'final page': await read(),
      'stale purges rejected': countStale(late),
    };
  },
});
