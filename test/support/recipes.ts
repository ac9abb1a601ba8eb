/** Runs code blocks from the docs as printed, on PostgreSQL. */
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { transformSync } from 'esbuild';
import pg from 'pg';
import { onTestFinished } from 'vitest';
import { createHoldfast } from '../../packages/holdfast/src/database/postgres/index.ts';
import type { Holdfast } from '../../packages/holdfast/src/index.ts';
import { findBlocks } from '../../scripts/markdown.ts';
import type { Postgres } from './servers/postgres.ts';

/** What every recipe's setup declares. */
export interface Recipe {
  readonly holdfast: Holdfast<pg.PoolClient>;
  readonly pool: pg.Pool;
}

/** Returns the page's only code block that contains `part`. */
export function findRecipe(page: string, part: string): string {
  const found = findBlocks(readFileSync(page, 'utf8')).filter(({ code }) => code.includes(part));
  if (found.length !== 1) throw new Error(`${page} has ${found.length} blocks with "${part}".`);
  return found[0]!.code;
}

/**
 * Runs `source` against a new database, and returns the constants and async functions that it declares. `stubs` has
 * the functions that the page leaves to the reader. It can also replace `createHoldfast`, or add to `process.env` with `env`.
 */
export async function openRecipe<App extends Recipe>(
  postgres: Postgres,
  source: string,
  { env, ...stubs }: Record<string, unknown> = {},
): Promise<App> {
  const url = new URL(postgres.url);
  url.pathname = `guide_${randomUUID().slice(0, 8)}`;
  await postgres.psql(`create database ${url.pathname.slice(1)}`);
  const body = source.replaceAll(/^(import .*$|export )/gm, '');
  const names = body.match(/(?<=^(const|async function) )\w+/gm)!;
  const { code } = transformSync(body, { loader: 'ts' });
  const process = { env: { DATABASE_URL: url.href, ...(env as object) }, once() {} };
  const scope = { createHoldfast, pg, process, ...stubs };
  const AsyncFunction = (async () => {}).constructor as FunctionConstructor;
  const program = new AsyncFunction(...Object.keys(scope), `${code}return { ${names} };`);
  const app: App = await program(...Object.values(scope));
  onTestFinished(() => app.holdfast.close().then(() => app.pool.end()));
  return app;
}

/** Runs `fn` in a transaction that belongs to the application, not to the guard. */
export async function transact(
  { pool }: Recipe,
  fn: (tx: pg.PoolClient) => Promise<unknown>,
): Promise<void> {
  const tx = await pool.connect();
  try {
    await tx.query('begin');
    await fn(tx);
    await tx.query('commit');
  } catch (error) {
    await tx.query('rollback');
    throw error;
  } finally {
    tx.release();
  }
}

/** Counts rows. `rows` is a table name, optionally followed by a `where` clause. */
export async function count({ pool }: Recipe, rows: string): Promise<number> {
  return Number((await pool.query(`select count(*) from ${rows}`)).rows[0].count);
}
