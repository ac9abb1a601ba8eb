/**
 * A ticket and its copies are scanned at three gates. The first gate is paused, and the second
 * loses a response.
 */
import { createServer, request } from 'node:http';
import { listen } from '#support/listening.ts';
import { countStale } from './support/application.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'ticket-gates',
  about: 'a copied ticket lets only one person in, despite a paused gate and a lost response',
  expected: {
    'gates that the office admitted': 'south',
    'gates that opened': 1,
    'stale writes rejected': 1,
    'writes from the south gate': 2,
  },
  outcome: 'The office only admitted the ticket at the south gate, so one person got in.',
  controls: [
    withoutGuard('office.ts', 'http', {
      harm: { 'gates that the office admitted': 'south, north', 'gates that opened': 2 },
      damage: 'The office admitted one ticket at two gates, so two people got in.',
    }),
  ],
  async drive(app, context) {
    const office = await app.assignPort('PORT');
    app.env.OFFICE_URL = office;
    await app.serve('office', 'office.ts');
    let writes = 0;
    const lossy = createServer((incoming, response) => {
      const { url, method, headers } = incoming;
      const outgoing = request(office + url, { method, headers, agent: false }, (upstream) => {
        if (method === 'PUT' && ++writes === 1) response.destroy();
        else upstream.pipe(response.writeHead(upstream.statusCode!, upstream.headers));
      });
      incoming.pipe(outgoing);
    });
    const env = { OFFICE_URL: await listen(context, lossy) };
    const outputs = await app.overtake(
      { request: 'PUT /tickets/42' },
      ['north', 'gate.ts 42 north'],
      ['south', 'gate.ts 42 south', { env }],
    );
    outputs.push(await app.run('west', 'gate.ts 42 west'));
    // The south gate's retry adds a second line for that gate.
    const gates = [...new Set(app.read('tickets/42').split('\n'))];
    app.highlight(`has ticket 42 marked as used at ${gates.join(' AND ')}`, 'office');
    return {
      'gates that the office admitted': gates.join(', '),
      'gates that opened': outputs.filter((output) => output.includes('opens for')).length,
      'stale writes rejected': countStale(outputs[0]),
      'writes from the south gate': writes,
    };
  },
});
