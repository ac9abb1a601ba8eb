/**
 * An intruder has a holder's key, witness w1's share, and whatever is left on the dealer's machine.
 * It signs anything with those shares, and tries to take the lock while Alice still holds it.
 */
import { existsSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { listen } from '#support/listening.ts';
import { freePortRange } from '#support/servers/daemon.ts';
import { signedText } from '../../../../packages/byzantine/src/admission/certificates.ts';
import { parseClaims } from '../../../../packages/byzantine/src/admission/messages.ts';
import { signShare } from '../../../../packages/byzantine/src/threshold/threshold.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import type { Application } from './support/application.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'threshold-signatures',
  about: "an intruder who steals too few shares of a threshold key can't forge a lock",
  expected: { 'bytes in the signature': 112, 'stolen shares': 1, ledger: 'paid' },
  outcome: "One share wasn't enough to sign a certificate, so the ledger only has Alice's entry.",
  controls: [
    {
      name: 'without deleting the shares',
      change: 'the dealer keeps its copy of the shares',
      edits: [['setup.sh', 'rm -r dealer', '']],
      harm: { 'stolen shares': 4, ledger: 'paid,forged' },
      damage: 'The intruder signed its own certificate, and the ledger has a forged entry.',
    },
  ],
  async drive(app, context) {
    await app.run('setup', `sh setup.sh --port ${await freePortRange(4)}`);
    await app.start('witnesses', 'sh witnesses.sh w1 w2 w3').printed(/w3 is listening/);
    app.say('w4 stays down, because three shares are enough.');
    app.env.LEDGER_URL = await app.assignPort('PORT');
    const ledger = await app.serve('ledger', 'ledger.ts');
    app.start('alice', 'append.ts').child.stdin.write('paid\n');
    const [, bytes] = await ledger.printed(/"paid" with a signature of (\d+) bytes/);

    const files = ['trial/w1', 'dealer/w2', 'dealer/w3', 'dealer/w4'].map(
      (name) => `${name}.share`,
    );
    const stolen = files.filter((file) => existsSync(app.path(file)));
    app.highlight(`steals ${stolen.join(', ')}`, 'intruder');
    writeFileSync(app.path('intruder.policy'), await impersonate(app, context, stolen));
    const intruder = app.start('intruder', 'append.ts', { env: { POLICY: 'intruder.policy' } });
    intruder.child.stdin.end('forged\n');
    await intruder.ended();
    await intruder.printed(/holds the lock|Too few witnesses signed/);
    const entries = app.read('ledger.txt').replaceAll('\n', ',');
    app.highlight(`has the entries [${entries}]`, 'ledger');
    return {
      'bytes in the signature': Number(bytes),
      'stolen shares': stolen.length,
      ledger: entries,
    };
  },
});

/**
 * For each stolen key share, starts a fake witness that signs every request. Returns a policy that
 * points to these fake witnesses.
 */
async function impersonate(
  app: Application,
  context: Context,
  files: readonly string[],
): Promise<string> {
  let policy = `${app.read('trial/witnesses.policy')}\n`;
  for (const file of files) {
    const { witness, secret } = JSON.parse(app.read(file));
    const server = createServer(async (request, response) => {
      const claims = parseClaims((await text(request)).split('\n')[1]!);
      const share =
        claims && (await signShare(signedText(claims), Buffer.from(secret, 'base64url')));
      response.end(Buffer.from(share ?? []).toString('base64url'));
    });
    const url = await listen(context, server);
    policy = policy.replace(/^(witness \S+ (\S+)) \S+$/gm, (line, start, key) =>
      key === witness ? `${start} ${url}` : line,
    );
  }
  return policy;
}
