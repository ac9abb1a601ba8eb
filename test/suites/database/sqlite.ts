/** SQLite fixtures for the shared suites. */
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import Database from 'better-sqlite3';
import type { Sale } from '#support/orms/libraries.ts';
import { freshDirectory } from '#support/servers/daemon.ts';
import { createHoldfast } from '../../../packages/holdfast/src/database/sqlite/index.ts';
import { lockDirectoryOf } from '../../../packages/holdfast/src/database/sqlite/lock-directory.ts';
import type { Holdfast } from '../../../packages/holdfast/src/index.ts';
import type { OpenClient, Server } from './pair.ts';

const unused = () => assert.fail('Only async callbacks need this.');

/** Opens a connection. The fixtures only use methods that both drivers have. */
type Connect = (path: string) => Database.Database;

const connectBetterSqlite: Connect = (path) => new Database(path);

export function sqliteClient(connect: Connect = connectBetterSqlite): OpenClient {
  return async (path) => {
    return {
      async guard({ locks, ...rest }) {
        // Leave out `locks` if it only names the default directory, as an application would.
        const options = locks === lockDirectoryOf(path) ? rest : { locks, ...rest };
        return (await createHoldfast(() => connect(path), options)) as Holdfast<Database.Database>;
      },
      sell: (tx, { seat, customer }) =>
        (tx as Database.Database).prepare('insert into sales values (?, ?)').run(seat, customer),
      async transact(callback) {
        const own = connect(path);
        own.exec('begin immediate');
        await callback(own)
          .then(() => own.exec('commit'))
          .finally(() => own.close());
      },
      close: async () => {},
      ...{ countSales: unused, raise: unused, sleep: unused, cut: unused, raw: unused },
    };
  };
}

export async function startSqliteShop(connect: Connect = connectBetterSqlite): Promise<Server> {
  const directory = freshDirectory('sqlite');
  const url = join(directory, 'shop.db');
  const own = connect(url);
  own.exec('create table sales (seat text, customer text)');
  const select = own.prepare<[string], Sale>(
    'select customer from sales where seat = ? order by rowid',
  );
  return {
    url,
    locks: lockDirectoryOf(url),
    openDriver: sqliteClient(connect),
    readCustomers: async (seat) => select.all(seat).map(({ customer }) => customer),
    addCounters: unused,
    async stop() {
      own.close();
      rmSync(directory, { recursive: true });
    },
  };
}
