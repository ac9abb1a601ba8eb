/** Turns any PostgreSQL or MySQL client into a subject for the guard suite. */
import { createHoldfast as createMysqlHoldfast } from '../../../packages/holdfast/src/database/mysql/index.ts';
import type { OrmClient } from '../../../packages/holdfast/src/database/orms/index.ts';
import { createHoldfast as createPostgresHoldfast } from '../../../packages/holdfast/src/database/postgres/index.ts';
import type { GuardSubject } from '../../../packages/holdfast/src/testing/guard/subject.ts';
import type { Library, Sale } from './libraries.ts';

const MARKS = {
  postgres: ['holdfast_guard.mark', 'holdfast_guard.namespace_backend'],
  mysql: ['holdfast_marks'],
};

/** The client's database must have the table `sales`. */
export function ormSubject(
  database: keyof typeof MARKS,
  getOrm: () => Library<unknown>,
): GuardSubject<unknown> {
  return {
    async create() {
      const orm = getOrm();
      const client = orm.client as OrmClient;
      const open = (options = {}) =>
        database === 'mysql'
          ? createMysqlHoldfast(client, options)
          : createPostgresHoldfast(client, options);
      await (await open()).close();
      for (const table of ['sales', ...MARKS[database]])
        await orm.raw(client, `delete from ${table}`);
      return {
        open,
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
