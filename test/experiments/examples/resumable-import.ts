/** One worker is killed, and the next is paused before it stores a page. The control has the same lock and checkpoints. */
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'resumable-import',
  about: 'the workers of an import are killed and paused: each page is stored once, or one twice',
  needs: POSTGRES_NEEDS,
  expected: { 'pages stored': 20, 'pages stored twice': false, 'workers with the result': 2 },
  controls: [withoutGuard('import.ts', 'postgres', { 'pages stored twice': true })],
  async drive(app, context) {
    const database = await startDatabase(app, context);
    const red = app.start('red', 'import.ts');
    await red.printed(/page 5/);
    red.child.kill('SIGKILL');
    app.say('is KILLED', 'red');
    const outputs = await app.overtake(
      { line: 'await job.commit', skip: 3 },
      ['green', 'import.ts'],
      ['blue', 'import.ts'],
    );
    const count = async (what: string) =>
      Number((await database.psql(`select count(${what}) from products`)).stdout);
    const pages = await count('distinct name');
    return {
      'pages stored': pages,
      'pages stored twice': (await count('*')) > pages,
      'workers with the result': outputs.filter((output) => output.includes('has 20 pages')).length,
    };
  },
});
