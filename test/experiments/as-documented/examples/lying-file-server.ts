/**
 * A dishonest file server alters an order, forges it, hides it, and replays yesterday's version along with the
 * proofs that were valid then. The auditor must catch each lie.
 */

import { createHash } from 'node:crypto';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { listen } from '#support/listening.ts';
import { freePort } from '#support/servers/daemon.ts';
import { startWitnesses } from './support/services.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'lying-file-server',
  about: 'witnesses let a client detect a file server that lies about a directory',
  expected: {
    'after a late upload': 'paid',
    'the truth': 'believed',
    'altered content': 'caught',
    'a forged file': 'caught',
    'a hidden file': 'caught',
    'an old state': 'caught',
  },
  outcome: 'The auditor accepted the real order, and caught every lie.',
  controls: [
    {
      name: 'without the witnesses',
      change:
        "audit.ts still checks each file's hash, but gets the list of hashes from the file server",
      edits: [
        [
          'audit.ts',
          'await metadata.list()',
          "fs.readdirSync('orders').map((sha256) => ({ path: '42.txt', sha256 }))",
        ],
      ],
      harm: {
        'a forged file': 'believed',
        'a hidden file': 'believed',
        'an old state': 'believed',
      },
      damage: 'The auditor believed a forged order, a missing order, and an outdated order.',
    },
  ],
  async drive(app, context) {
    await startWitnesses(app, 'sh setup.sh');
    const sequencer = `127.0.0.1:${await freePort()}`;
    await app.serve(
      'sequencer',
      `${JSON.parse(app.read('package.json')).scripts.sequencer} --listen ${sequencer}`,
    );
    app.env.SEQUENCER_URL = `http://${sequencer}`;
    const recorded = new Map<string, string>();
    const replaying = createServer(async (request, response) => {
      const body = await text(request);
      const question = String(JSON.parse(body).keys);
      if (!recorded.has(question)) {
        const headers = { 'content-type': String(request.headers['content-type']) };
        const upstream = await fetch(`http://${sequencer}${request.url}`, {
          method: 'POST',
          headers,
          body,
        });
        recorded.set(question, await upstream.text());
      }
      response.end(recorded.get(question));
    });
    const yesterday = { SEQUENCER_URL: await listen(context, replaying) };
    await app.run('shop', 'shop.ts 42 unpaid');
    await app.run('auditor', 'audit.ts', { env: yesterday });
    await app.overtake(
      { line: 'await writeFile' },
      ['late', 'shop.ts 42 cancelled'],
      ['shop', 'shop.ts 42 paid'],
    );
    const afterLateUpload = await app.run('auditor', 'audit.ts');

    const show = async (lie: string, content?: string, { named = content, env = {} } = {}) => {
      app.highlight(lie, 'server');
      rmSync(app.path('orders'), { recursive: true });
      mkdirSync(app.path('orders'));
      const file = `orders/${createHash('sha256')
        .update(named ?? '')
        .digest('hex')}`;
      if (content) writeFileSync(app.path(file), content);
      const auditor = app.start('auditor', 'audit.ts', { env });
      await auditor.ended();
      const [word] = await auditor.printed(/^believes|lies about 42|code: 'invalid-proof'/m);
      return word === 'believes' ? 'believed' : 'caught';
    };
    return {
      'after a late upload': afterLateUpload
        .match(/(?<=: )\w+/g)!
        .sort()
        .join(', '),
      'the truth': await show('tells the truth: order 42 is paid', 'paid'),
      'altered content': await show('changes the file to "refunded"', 'refunded', {
        named: 'paid',
      }),
      'a forged file': await show('also renames the file to match its new hash', 'refunded'),
      'a hidden file': await show('hides the order'),
      'an old state': await show('replays the unpaid order and its proofs', 'unpaid', {
        env: yesterday,
      }),
    };
  },
});
