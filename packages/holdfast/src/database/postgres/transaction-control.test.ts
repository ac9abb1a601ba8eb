/** Tests detecting the SQL statements that begin or end a transaction. */

import pg from 'pg';
import { expect, it, onTestFinished } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { findTransactionControl, splitStatements } from './transaction-control.ts';

const STATEMENTS = [
  '',
  'COMMIT',
  'end',
  'abort',
  'commit and chain',
  '/* trace */ commit',
  "-- don't\nrollback",
  '-- ; commit\rselect 1',
  'savepoint s; rollback /* only */ to s',
  '/* /* nested */ ; commit */ select 1',
  `select 'it''s; commit'`,
  `select '/*', '--', '$$', '"'`,
  `select '*/'`,
  String.raw`select '\'`,
  String.raw`select name'\'`,
  String.raw`select E'''\'; commit \\'`,
  `select e'continued'\n'\\'; commit'`,
  `select 1 as "it's; commit"`,
  'select 1 as a$b$, 2 as ä$$',
  `select $a$ $A$ $$ '; commit $a$`,
  'select case when true then 1 end',
  'select begin atomic from (select 1 as begin) t',
  `select e'continued' -- it's\n'\\'; commit'`,
  'do $$ begin perform 1; end $$',
  'create or replace procedure p() begin atomic end',
  'create or replace procedure p() begin atomic select case when true then 1 end; select 2; end',
];

it.skipIf(!installed(...postgresCommands))(
  'agrees with PostgreSQL on which pairs of statements end a transaction',
  async () => {
    const server = await startPostgres();
    const client = new pg.Client(server.url);
    onTestFinished(() => client.end().finally(() => server.stop()));
    await client.connect();
    const transactionId = async () => (await client.query('select txid_current() id')).rows[0].id;
    for (const text of STATEMENTS.flatMap((one) => STATEMENTS.map((two) => `${one};${two}`))) {
      await client.query('rollback; begin');
      const before = await transactionId();
      // Savepoint and `and chain` statements fail if the transaction has already ended.
      await client.query(text).catch((error) => expect(error.code, text).toBe('25P01'));
      const hasEnded = (await transactionId()) !== before;
      expect(findTransactionControl(text) !== undefined, text).toBe(hasEnded);
    }
  },
);

it.each([
  ['many rows', `insert into t values ${`('a', /**/ $1),`.repeat(200_000)} (1)`],
  ['a long string', `select '${'a;'.repeat(5_000_000)}'`],
  ['many escapes', `select E'${String.raw`\';`.repeat(1_000_000)}'`],
  ['a long body', `do $$${'a;'.repeat(5_000_000)}$$`],
])('finds a commit after %s', (_, text) => {
  expect(findTransactionControl(`${text}; commit`)).toBe('commit');
});

it('splits SQL at semicolons, except those inside strings and comments', () => {
  const text = "select ';'; /* ; */ ; commit; select 2";
  const rests = splitStatements(text).map(({ end }) => text.slice(end));
  expect(rests).toEqual(['; /* ; */ ; commit; select 2', '; select 2', '']);
});
