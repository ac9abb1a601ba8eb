/**
 * Three replicas work on one import in turn. The first is killed, the second is paused just before
 * it stores a page, and the third fails on a bad page.
 */
import { eventually } from '#support/waiting.ts';
import { PATIENCE_MS } from './support/program.ts';
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'resumable-import',
  about: 'an import stores each page once, even though its workers are killed and paused',
  needs: POSTGRES_NEEDS,
  expected: { 'pages stored': 20, 'pages stored twice': 0 },
  outcome: 'All 20 pages were stored exactly once.',
  controls: [
    {
      name: 'without the transaction',
      change:
        "server.ts stores a page through the pool, outside its checkpoint's fenced transaction",
      edits: [
        [
          'server.ts',
          'job.saveCheckpoint(page + 1, (tx) => insert(tx, name))',
          'insert(pool, name); await job.saveCheckpoint(page + 1)',
        ],
      ],
      harm: { 'pages stored twice': 1 },
      damage: 'The paused replica stored a page that its successor had already stored.',
    },
  ],
  async drive(app, context) {
    const database = await startDatabase(app, context);
    app.env.HOLDFAST_DATABASE = database.url;
    const pauseAt = { line: 'job.saveCheckpoint', skip: 3 };
    const listPages = async (): Promise<number[]> => {
      const { stdout } = await database.psql(
        "select split_part(name, ' ', 2)::int from products order by 1",
      );
      app.highlight(`has pages ${stdout.replaceAll('\n', ' ')}`, 'database');
      return stdout.split('\n').map(Number);
    };
    let url = await app.assignPort('PORT');
    const red = await app.serve('red', 'server.ts', { pauseAt });
    const { headers } = await fetch(`${url}/imports`, { method: 'POST', redirect: 'manual' });
    const path = headers.get('location')!;
    const pollUntil = (text: string) =>
      eventually(async () => (await (await fetch(url + path)).text()) === text, text, PATIENCE_MS);
    process.kill(await red.paused(), 'SIGKILL');
    app.highlight('is KILLED', 'red');

    await app.assignPort('PORT');
    const green = app.start('green', 'server.ts', { pauseAt });
    await green.paused();
    url = await app.assignPort('PORT');
    const blue = await app.serve('blue', 'server.ts', {
      env: { BROKEN_PAGE: '15' },
      isQuiet: true,
    });
    await pollUntil('failed: 15 of 20 pages');
    app.say('takes over, and gets as far as page 15, which has a bad line', 'blue');
    await listPages();
    await green.resume();
    await Promise.all([green.stop(), blue.stop()]);
    await listPages();

    await app.serve('repaired', 'server.ts', { isQuiet: true });
    await app.run('operator', `holdfast jobs retry import ${path.split('/').at(-1)}`);
    await pollUntil('completed: 20 of 20 pages');
    const pages = await listPages();
    const { size } = new Set(pages);
    return { 'pages stored': size, 'pages stored twice': pages.length - size };
  },
});
