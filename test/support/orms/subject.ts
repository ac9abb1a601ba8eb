/** Makes a subject of the guard suite from any client of PostgreSQL or MySQL. */
import { guardMysql } from '../../../packages/holdfast/src/guard/mysql/index.ts';
import type { OrmClient } from '../../../packages/holdfast/src/guard/orms/index.ts';
import { guardPostgres } from '../../../packages/holdfast/src/guard/postgres/index.ts';
import type { GuardSubject } from '../../../packages/holdfast/src/testing/index.ts';
import type { Library, Sale } from './libraries.ts';

/** The database has the table `sales`, and `reset` removes its rows and the marks. */
export function ormSubject(
  database: 'postgres' | 'mysql',
  orm: Library<unknown>,
  reset: () => Promise<unknown>,
): GuardSubject<unknown> {
  const client = orm.client as OrmClient;
  return {
    async create() {
      await reset();
      return {
        open: (options) =>
          database === 'mysql' ? guardMysql(client, options) : guardPostgres(client, options),
        read: async (tx, seat) => ((await orm.find(tx, seat))[0] as Sale | undefined)?.customer,
        async write(tx, seat, customer) {
          await orm.raw(tx, `delete from sales where seat = '${seat}'`);
          await orm.sell(tx, { seat, customer });
        },
        commit: async (tx) => await orm.raw(tx, 'commit'),
      };
    },
  };
}
