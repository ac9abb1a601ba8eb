/** A ticket and its copies are shown at three gates. The first gate is paused, and the second one loses an answer. */
import { createServer, request } from 'node:http';
import { listen } from '../../../support/listening.ts';
import { countStale } from './support/application.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'ticket-gates',
  about: 'a copied ticket, a paused gate and a lost answer: one person gets in, or two',
  expected: { 'persons let in': 1, 'late writes refused': 1, 'writes of the south gate': 2 },
  controls: [withoutGuard('office.ts', 'http', { 'persons let in': 2 })],
  async drive(app, context) {
    const office = await app.assignPort('PORT');
    app.env.OFFICE_URL = office;
    await app.serve('office', 'office.ts');
    let writes = 0;
    const lossy = createServer(({ url, method, headers }, response) => {
      request(office + url, { method, headers, agent: false }, (answer) => {
        if (method === 'PUT' && ++writes === 1) response.destroy();
        else answer.pipe(response.writeHead(answer.statusCode!, answer.headers));
      }).end();
    });
    const env = { OFFICE_URL: await listen(context, lossy) };
    const outputs = await app.overtake(
      { request: 'PUT /tickets/42' },
      ['north', 'gate.ts 42'],
      ['south', 'gate.ts 42', { env }],
    );
    outputs.push(await app.run('west', 'gate.ts 42'));
    return {
      'persons let in': outputs.filter((output) => output.includes('opens for')).length,
      'late writes refused': countStale(outputs[0]),
      'writes of the south gate': writes,
    };
  },
});
