/**
 * A replica is paused between making a payment and writing its bill. The provider also fails for
 * one customer until the problem is fixed.
 */
import { eventually } from '#support/waiting.ts';
import { PATIENCE_MS } from './support/program.ts';
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'monthly-billing',
  about: 'each customer pays once, even though a replica pauses during the monthly billing run',
  needs: POSTGRES_NEEDS,
  expected: {
    'billed before the repair': 'ben,eva',
    billed: 'ada,ben,eva',
    'a customer paid twice': false,
  },
  outcome: 'Every customer has one payment and one bill.',
  controls: [
    {
      name: 'without idempotency keys',
      change: "service.ts sends a new idempotency key with each call instead of the effect's key",
      edits: [['service.ts', "'idempotency-key': key", "'idempotency-key': crypto.randomUUID()"]],
      harm: { 'a customer paid twice': true },
      damage: "The provider couldn't tell that blue was retrying a payment, so it charged again.",
    },
  ],
  async drive(app, context) {
    const database = await startDatabase(app, context);
    const ask = async (sql: string) => (await database.psql(sql)).stdout;
    const until = (sql: string) =>
      eventually(async () => (await ask(sql)) === 't', sql, PATIENCE_MS);
    const listBills = () => ask("select string_agg(customer, ',' order by customer) from bills");
    app.env.HOLDFAST_DATABASE = database.url;
    app.env.PROVIDER_URL = await app.assignPort('PORT');
    const highlight = /^charges/;
    const broken = await app.serve('provider', 'provider.ts', {
      env: { BROKEN_CUSTOMER: 'ada' },
      highlight,
    });
    app.say('fails every request for ada', 'provider');
    const red = app.start('red', 'service.ts', { pauseAt: { line: 'return await answer.text' } });
    await red.printed(/waits/);
    await until('select count(*) = 1 from holdfast_guard.schedules');
    app.say('starts the billing run', 'operator');
    app.start('operator', 'holdfast cron run billing --extra', { isQuiet: true });
    await red.paused();
    app.start('blue', 'service.ts');
    // Wait until Ada's job is the only one left, and has failed more often than the default of
    // three retries would allow.
    await until(
      "select count(*) = 1 and bool_and(state = 'waiting' and failures > 3) from holdfast_guard.jobs where state <> 'completed'",
    );
    const before = await listBills();
    await red.resume();
    await red.stop();

    await broken.stop();
    app.say('is repaired', 'provider');
    const repaired = await app.serve('provider', 'provider.ts', { highlight });
    const isDone = "select bool_and(state = 'completed') from holdfast_guard.jobs";
    await until(isDone);
    app.say('starts a second billing run for the same month', 'operator');
    await app.run('operator', 'holdfast cron run billing --extra', { isQuiet: true });
    await until(isDone);
    const billed = await listBills();
    app.highlight(`has bills for ${billed}`, 'database');
    // The provider's output stands in for its list of charges.
    const charges = (broken.output + repaired.output).match(/charges \w+/g)!;
    return {
      'billed before the repair': before,
      billed,
      'a customer paid twice': new Set(charges).size < charges.length,
    };
  },
});
