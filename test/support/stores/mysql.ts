/** Implements the notes store on MySQL, using mysql2. */
import {
  createConnection,
  createPool,
  type PoolConnection,
  type RowDataPacket,
} from 'mysql2/promise';
import { createHoldfast } from '../../../packages/holdfast/src/database/mysql/index.ts';
import { startMysql } from '../servers/mysql.ts';
import { byName, type Notes, type Store } from './notes.ts';

const CREATE = 'create table notes (name varchar(100) primary key, value text)';
const READ = 'select value from notes where name = ?';
const WRITE = 'insert into notes values (?, ?) on duplicate key update value = ?';

export const store: Store = {
  async start({ cleanup }) {
    // Tests use MariaDB, because MySQL has to be downloaded and only the proofs do that.
    let server = await startMysql(process.env.VITEST ? 'MariaDB' : 'MySQL');
    cleanup(() => server.stop());
    const connection = await createConnection(server.url);
    await connection.query(CREATE).finally(() => connection.end());
    return {
      address: server.url,
      async restart(whileDown) {
        await server.kill();
        await whileDown?.(server.directory);
        server = await server.restart();
      },
    };
  },
  async open(uri, onStatement, connectionLimit = 20): Promise<Notes<PoolConnection>> {
    const pool = createPool({ uri, connectionLimit });
    pool.pool.on('connection', (connection) => {
      if (!onStatement) return;
      connection.query = new Proxy(connection.query, {
        apply(query, self, args) {
          onStatement(args[0].sql ?? args[0]);
          return Reflect.apply(query, self, args);
        },
      });
    });
    return {
      guard: (options) => createHoldfast(pool, options),
      async transaction(callback) {
        const tx = await pool.getConnection();
        try {
          await tx.beginTransaction();
          const result = await callback(tx);
          await tx.commit();
          tx.release();
          return result;
        } catch (error) {
          tx.destroy();
          throw error;
        }
      },
      read: async (tx, name) => (await tx.query<RowDataPacket[]>(READ, [name]))[0][0]?.value,
      write: (tx, name, value) => tx.query(WRITE, [name, value, value]),
      readAll: async () => byName((await pool.query<RowDataPacket[]>('select * from notes'))[0]),
      close: () => pool.end(),
    };
  },
};
