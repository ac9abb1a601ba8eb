/** Implements the notes store on PostgreSQL, using pg. */
import { existsSync } from 'node:fs';
import pg from 'pg';
import { createHoldfast } from '../../../packages/holdfast/src/database/postgres/index.ts';
import { openEmptyDatabase, readNote, writeNote } from '../guards/databases.ts';
import { startPostgres } from '../servers/postgres.ts';
import { eventually } from '../waiting.ts';
import { byName, type Notes, type Store } from './notes.ts';

export const store: Store = {
  async start({ cleanup }) {
    let server = await startPostgres();
    cleanup(() => server.stop());
    await (await openEmptyDatabase(server.url)).end();
    return {
      address: server.url,
      async restart(whileDown) {
        // Crash with SIGQUIT, because SIGKILL would leave child processes running that keep a new
        // server from starting.
        server.signal('SIGQUIT');
        await eventually(() => !existsSync(`/proc/${server.pid}`), 'the end of PostgreSQL');
        await whileDown?.(server.directory);
        server = await server.restart();
      },
    };
  },
  async open(connectionString, onStatement, max): Promise<Notes<pg.PoolClient>> {
    const pool = new pg.Pool({ connectionString, ...(max && { max }) }).on('error', () => {});
    pool.on('connect', (client) => {
      if (!onStatement) return;
      client.query = new Proxy(client.query, {
        apply(query, self, args) {
          onStatement(args[0].text ?? args[0]);
          return Reflect.apply(query, self, args);
        },
      });
    });
    return {
      guard: (options) => createHoldfast(pool, options),
      async transaction(callback) {
        // A lost connection fails the query too, but pg would crash the process if nobody listened.
        const ignore = () => {};
        const tx = (await pool.connect()).on('error', ignore);
        try {
          await tx.query('begin');
          const result = await callback(tx);
          await tx.query('commit');
          tx.off('error', ignore).release();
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
