/**
 * Two box offices sell the same seat; the sales are in PostgreSQL. An office takes the lock of the seat, finds it free,
 * and is paused. Its lease expires, and the other office sells the seat. Then the first office resumes and records its sale.
 *
 * With `withLock`, reading and writing are one fenced transaction. The protected table refuses all other writes.
 */
import pg from 'pg';
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { guardPostgres, protectTable } from '../src/guard/postgres/index.ts';
import { HoldfastError } from '../src/index.ts';
import { type Postgres, startPostgres } from '../test/support/servers/postgres.ts';
import { isWorker, openAuthority, overtake, runWorker, Worker } from './support/worker.ts';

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
    await pool.query(`create table ${hall} (seat int, customer text)`);
    if (guarded) await protectTable(pool, hall, { lock: 'seats/{seat}' });
    const details = { url: database.url, hall, seat: 7, guarded };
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
    sell: async ({ hf, name, pause }, { url, hall, seat, guarded, pause: pauses }) => {
      const pool = new pg.Pool({ connectionString: String(url) });
      const db = await guardPostgres(pool, { hf, idleTimeout: '2s' });
      const book = async (tx: pg.Pool | pg.PoolClient, { token }: { token: number }) => {
        const { rowCount } = await tx.query(`select from ${hall} where seat = $1`, [seat]);
        if (rowCount) return { token, verdict: `seat ${seat} is taken` };
        if (pauses) pause({ token });
        await tx.query(`insert into ${hall} values ($1, $2)`, [seat, `a customer of the ${name}`]);
        return { token, verdict: `seat ${seat} sold` };
      };
      try {
        if (guarded) return await db.withLock(`seats/${seat}`, book);
        await using grant = await hf.lock(`seats/${seat}`).acquire();
        return await book(pool, grant);
      } catch (error) {
        if (!HoldfastError.is(error)) throw error;
        // All of the work is in the transaction, which a lost lock rolls back.
        const isLoss = error.code === 'stale' || error.code === 'grant-lost';
        if (!isLoss && error.outcome !== 'rejected') throw error;
        return { verdict: `refused, ${error.message}` };
      } finally {
        await pool.end();
      }
    },
  });
}
