/**
 * Type-checks every TypeScript block in the docs. See `test/support/block-types.ts` for the rules.
 */
import { readFileSync } from 'node:fs';
import { beforeAll, expect, test } from 'vitest';
import { checkBlockTypes } from '#support/block-types.ts';
import { listPages } from '../../scripts/markdown.ts';

const PLANTED = `~~~ts
// program.ts
import { connect } from 'holdfast';
const locks = await connect('./locks', { tll: '5s' });
~~~
<!-- declare const id: number; -->
~~~ts
import { connect, openMemory } from 'holdfast';
const lock = await locks.acquire(id);
~~~
~~~ts
await lock.release();
~~~
<details><summary>Prisma</summary>

~~~ts
import { holdfast } from './db.ts';
await holdfast.withLock('a', (tx) => tx.query('select 1'));
~~~`.replaceAll('~', '`');

let errors: string[];
const isPlanted = (error: string): boolean => error.startsWith('planted.md');

beforeAll(async () => {
  const pages = listPages().map((page) => [page, readFileSync(page, 'utf8')]);
  errors = await checkBlockTypes({ ...Object.fromEntries(pages), 'planted.md': PLANTED });
});

test('every TypeScript block compiles against the packed package', () => {
  const found = errors.filter((error) => !isPlanted(error));
  expect(found.length, found.join('\n')).toBe(0);
});

test('control: a wrong import, option, argument, or name is reported with its line number', () => {
  expect(errors.filter(isPlanted)).toEqual([
    expect.stringMatching(/:18: .*'query'/),
    expect.stringMatching(/:8: .*openMemory/),
    expect.stringMatching(/:4: .*tll/s),
    expect.stringMatching(/:9: .*number/),
    expect.stringMatching(/:12: .*'lock'/),
  ]);
});
