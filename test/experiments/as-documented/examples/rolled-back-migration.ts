/**
 * A migration of two databases is paused before it changes the second one, and resumes after the
 * deployment has been rolled back.
 */
import pg from 'pg';
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'rolled-back-migration',
  about: "a paused migration can't change a database after its deployment is rolled back",
  needs: POSTGRES_NEEDS,
  expected: { orders: '20 euros', billing: '20 euros' },
  outcome: "The paused migration couldn't finish after the rollback, so both databases use euros.",
  controls: [
    withoutGuard('migrate.ts', 'postgres', {
      harm: { orders: '20 euros', billing: '2000 cents' },
      damage:
        'The paused migration ran after the rollback, so billing uses cents while orders uses euros.',
    }),
  ],
  async drive(app, context) {
    const database = await startDatabase(app, context);
    await database.psql('create database billing');
    app.env.ORDERS_URL = database.url;
    app.env.BILLING_URL = database.url.replace(/\w+$/, 'billing');
    await app.overtake(
      { bytes: 'alter table price', skip: 1 },
      ['deploy', 'migrate.ts cents'],
      ['rollback', 'migrate.ts euros'],
    );
    const readPrice = async (connectionString: string): Promise<string> => {
      const pool = new pg.Pool({ connectionString }).on('error', () => {});
      const { rows } = await pool.query('select * from price').finally(() => pool.end());
      return `${Object.values(rows[0])} ${Object.keys(rows[0])}`;
    };
    const orders = await readPrice(app.env.ORDERS_URL);
    const billing = await readPrice(app.env.BILLING_URL);
    app.highlight(`The price is ${orders} in the orders database, and ${billing} in billing.`);
    return { orders, billing };
  },
});
