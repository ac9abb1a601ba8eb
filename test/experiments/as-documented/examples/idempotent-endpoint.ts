/**
 * A replica is killed after making a payment but before recording it. The client doesn't retry
 * until another replica has recorded the payment.
 */
import { eventually } from '#support/waiting.ts';
import { PATIENCE_MS } from './support/program.ts';
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'idempotent-endpoint',
  about: 'a client retries a payment after a replica crashes, and is charged only once',
  needs: POSTGRES_NEEDS,
  expected: { charges: 1, 'cents stored': 500, statuses: '201, 201, 422', 'same response': true },
  outcome: 'The provider charged the client once, and both retries got the same response.',
  controls: [
    {
      name: "without the client's key",
      change: "server.ts ignores the client's key",
      edits: [['server.ts', "c.req.header('idempotency-key')", 'crypto.randomUUID()']],
      harm: { charges: 4, 'cents stored': 1_505 },
      damage:
        'Every request became a new payment, so the provider charged for one order four times.',
    },
  ],
  async drive(app, context) {
    const database = await startDatabase(app, context);
    const sumUp = async () =>
      Number((await database.psql('select sum(cents) from payments')).stdout);
    app.env.PROVIDER_URL = await app.assignPort('PORT');
    const provider = await app.serve('provider', 'provider.ts', { highlight: /^charges/ });
    const url = await app.assignPort('PORT');
    const pay = (cents: number) =>
      fetch(`${url}/payments/${cents}`, {
        method: 'POST',
        headers: { 'idempotency-key': 'order-42' },
      });
    const red = await app.serve('red', 'server.ts', { pauseAt: { line: 'if (!answer.ok)' } });
    app.say('pays 500 cents with the key order-42', 'client');
    const lost = pay(500).catch(() => {});
    process.kill(await red.paused(), 'SIGKILL');
    app.highlight('is KILLED', 'red');
    await lost;
    await app.serve('blue', 'server.ts');
    await eventually(async () => (await sumUp()) > 0, 'the row of the payment', PATIENCE_MS);
    app.say('has saved the payment that red made', 'blue');
    app.say('retries twice, and also reuses the key to pay 5 cents', 'client');
    const responses = await Promise.all([500, 500, 5].map(pay));
    const [first, second] = await Promise.all(responses.map((response) => response.text()));
    await provider.stop();
    const statuses = responses.map(({ status }) => status).join(', ');
    app.say(`gets the statuses ${statuses}`, 'client');
    return {
      charges: provider.output.match(/charges/g)!.length,
      'cents stored': await sumUp(),
      statuses,
      'same response': first === second,
    };
  },
});
