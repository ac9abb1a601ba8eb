/**
 * Two box offices sell the seats of one hall; the sales are in PostgreSQL. An office takes the lock of the
 * hall, finds the best free seat, and records the sale. One office is paused before it records its sale.
 * Its lease expires, and the other office sells the same seat. Then the first office resumes and records
 * its sale.
 *
 * Both write in transactions. The guard adds one statement to each, and the protected table refuses
 * writes without it.
 */
import pg from 'pg';
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { PostgresGuard, protectTable } from '../src/guard/postgres/index.ts';
import { type Postgres, startPostgres } from '../test/servers/postgres.ts';
import {
  isWorker,
  openAuthority,
  outcomeOf,
  overtake,
  runWorker,
  Worker,
} from './support/worker.ts';

export const story: Story = {
  about: 'two box offices sell the seats of one hall: each seat once, or one of them twice',
  needs: { initdb: 'postgresql-15' },
  async run(context) {
    const authority = await openAuthority(context);
    const casting = Worker.startAll(context, import.meta.url, authority, 'opera', 'station');
    const database = await startPostgres();
    context.cleanup(() => database.stop());
    const offices = await casting;
    const results = await runOnce(context, offices, database, true);
    const control = await runOnce(context, offices, database, false);
    const ok = results['seats sold twice'] === 0 && results['late sales refused'] === 1;
    return { ok: ok && control['seats sold twice'] === 1, results, control };
  },
};

type Offices = Readonly<Record<'opera' | 'station', Worker>>;

async function runOnce(
  context: Context,
  { opera, station }: Offices,
  database: Postgres,
  guarded: boolean,
): Promise<Results> {
  context.log(
    guarded ? 'The table of sales is protected:' : '\nThe table of sales is not protected:',
  );
  const hall = guarded ? 'guarded' : 'plain';
  const pool = new pg.Pool({ connectionString: database.url, max: 1 });
  try {
    await PostgresGuard.install(pool);
    await pool.query(`create table ${hall} (seat int, customer text)`);
    if (guarded) await protectTable(pool, hall, `hall/${hall}`);
    const details = { url: database.url, hall, guarded };
    const { refused } = await overtake(context, opera, station, 'sell', details);
    if (refused) {
      const again = await opera.run('sell', details);
      context.log(`  opera tries again with token ${again.token}: ${again.verdict}`);
    }
    const { rows } = await pool.query(`select seat, customer from ${hall} order by 1, 2`);
    for (const { seat, customer } of rows) context.log(`    seat ${seat}: ${customer}`);
    const seats = rows.map(({ seat }) => seat as number);
    const forgotten = await database.psql(`insert into ${hall} values (99, 'a friend')`);
    return {
      'seats sold twice': seats.length - new Set(seats).size,
      'late sales refused': refused ? 1 : 0,
      'an INSERT without a token': forgotten.code === 0 ? 'taken' : 'refused',
    };
  } finally {
    await pool.end();
  }
}

if (isWorker) {
  await runWorker({
    sell: async ({ hf, name, pause }, { url, hall, guarded, pause: pauses }) => {
      const pool = new pg.Pool({ connectionString: String(url), max: 1 });
      const guard = guarded ? await PostgresGuard.open(pool) : undefined;
      const grant = await hf.lock(`hall/${hall}`).acquire();
      const { token } = grant;
      // As text. The guard refuses a lost grant object by itself, without asking the database.
      const shown = String(grant);
      try {
        const { rows } = await pool.query(`select coalesce(max(seat), 0) + 1 as seat from ${hall}`);
        const { seat } = rows[0] as { seat: number };
        grant.ensureHeld();
        if (pauses) pause({ token });
        const verdict = await outcomeOf(async () => {
          const sell = (tx: pg.Pool | pg.PoolClient): Promise<unknown> =>
            tx.query(`insert into ${hall} values ($1, $2)`, [seat, `a customer of the ${name}`]);
          await (guard ? guard.transaction(pool, shown, sell) : sell(pool));
        });
        return { token, verdict: verdict === 'done' ? `seat ${seat} sold` : verdict };
      } finally {
        await pool.end();
        await grant.release();
      }
    },
  });
}
