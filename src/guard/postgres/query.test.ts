import { expect, it } from 'vitest';
import { drizzleQuery, queryOf } from './query.ts';

it('a query for Drizzle has its parameters in place, and a text without parameters is unchanged', async () => {
  const queries: unknown[] = [];
  const execute = async (query: unknown): Promise<unknown[]> => {
    queries.push(query);
    return [];
  };
  const tag = (strings: TemplateStringsArray, ...values: unknown[]) => [strings.join('?'), values];
  const query = drizzleQuery({ execute }, tag);
  await query('select $2, $1', ['a', 'b']);
  // The functions of the guard contain such texts.
  await query('create function f returns int as $$ select $1 $$', []);
  expect(queries).toEqual([
    ['select ?, ?', ['b', 'a']],
    ['create function f returns int as $$ select $1 $$', []],
  ]);
});

it('an object of an unknown driver, and a result without rows, are refused', async () => {
  const invalid = { code: 'invalid-argument' };
  expect(() => queryOf({ execute: () => [] } as never)).toThrow(expect.objectContaining(invalid));
  for (const result of [{ rowCount: 1 }, { rows: 1 }, undefined, null]) {
    const query = queryOf(async () => result as never);
    await expect(query('select 1', []), JSON.stringify(result)).rejects.toMatchObject(invalid);
  }
});
