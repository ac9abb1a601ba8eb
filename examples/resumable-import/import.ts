// Imports a catalogue page by page. Start it in several terminals, and kill the process that works.
import { setTimeout as sleep } from 'node:timers/promises';
import { guardPostgres } from 'holdfast/guard/postgres';
import pg from 'pg';

const PAGES = 20;

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
pool.on('error', console.error);
const db = await guardPostgres(pool, { ttl: '3s' });
await db.withLock('schema', (tx) => tx.query('create table if not exists products (name text)'));

/** Stands for a request to your source. */
function download(page: number, signal: AbortSignal): Promise<string> {
  console.log(`downloads page ${page}`);
  return sleep(200, `product ${page}`, { signal });
}

const imported = await db.job(process.argv[2] ?? 'import/catalogue', async (job) => {
  for (let page = job.checkpoint ?? 0; page < PAGES; page++) {
    const name = await download(page, job.signal);
    await job.commit(page + 1, (tx) => tx.query('insert into products values ($1)', [name]));
  }
  return PAGES;
});
console.log(`the import has ${imported} pages`);

await db.close();
await pool.end();
