/** Notes in PostgreSQL, through pg. */
import pg from 'pg';
import { guardPostgres } from '../../../packages/holdfast/src/guard/postgres/index.ts';
import { openEmptyDatabase, readNote, writeNote } from '../guards/databases.ts';
import { startPostgres } from '../servers/postgres.ts';
import { byName, type Notes, type Store } from './notes.ts';

export const store: Store = {
  async start({ cleanup }) {
    const server = await startPostgres();
    cleanup(() => server.stop());
    await (await openEmptyDatabase(server.url)).end();
    return server.url;
  },
  async open(connectionString): Promise<Notes<pg.PoolClient>> {
    const pool = new pg.Pool({ connectionString }).on('error', () => {});
    return {
      guard: (options) => guardPostgres(pool, options),
      async transaction(work) {
        const tx = await pool.connect();
        try {
          await tx.query('begin');
          const result = await work(tx);
          await tx.query('commit');
          tx.release();
          return result;
        } catch (error) {
          tx.release(true);
          throw error;
        }
      },
      read: readNote,
      write: writeNote,
      readAll: async () => byName((await pool.query('select * from notes')).rows),
      close: () => pool.end(),
    };
  },
};
