import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import Database from 'better-sqlite3';
import { describe } from 'vitest';
import { guardSqlite } from '../../../packages/holdfast/src/database/sqlite/index.ts';
import type { Sale } from '../../support/orms/libraries.ts';
import { freshDirectory, installed } from '../../support/servers/daemon.ts';
import { buildBetterSqlite } from '../../support/stores/better-sqlite3.ts';
import type { OpenClient, Server } from './pair.ts';
import { runSuite } from './run.ts';

const unused = () => assert.fail('only work that awaits needs this');

/** `load` returns a function that connects. Both drivers have all that is used here. */
function runWith(name: string, load: () => Promise<(path: string) => Database.Database>): void {
  const openDriver: OpenClient = async (path) => {
    const connect = await load();
    return {
      guard: (options) => guardSqlite(() => connect(path), options),
      sell: (tx, { seat, customer }) =>
        (tx as Database.Database).prepare('insert into sales values (?, ?)').run(seat, customer),
      async transact(work) {
        const own = connect(path);
        own.exec('begin immediate');
        await work(own)
          .then(() => own.exec('commit'))
          .finally(() => own.close());
      },
      close: async () => {},
      ...{ countSales: unused, raise: unused, sleep: unused, cut: unused, raw: unused },
    };
  };
  const start = async (): Promise<Server> => {
    const directory = freshDirectory('sqlite');
    const url = join(directory, 'shop.db');
    const own = (await load())(url);
    own.exec('create table sales (seat text, customer text)');
    const select = own.prepare<[string], Sale>(
      'select customer from sales where seat = ? order by rowid',
    );
    return {
      url,
      openDriver,
      readCustomers: async (seat) => select.all(seat).map(({ customer }) => customer),
      addCounters: unused,
      async stop() {
        own.close();
        rmSync(directory, { recursive: true });
      },
    };
  };
  runSuite('SQLite', start, { [name]: openDriver });
}

describe.skipIf(!installed('g++', 'make'))('SQLite', () => {
  runWith('better-sqlite3', async () => {
    const nativeBinding = await buildBetterSqlite();
    return (path) => new Database(path, { nativeBinding });
  });
});

// `prove orms` runs this on a newer Node.js.
const { DatabaseSync } = Object(process.getBuiltinModule('node:sqlite'));
describe.skipIf(!DatabaseSync?.prototype.location)('SQLite (needs Node.js 22.16)', () => {
  runWith('node:sqlite', async () => (path) => new DatabaseSync(path));
});
