/** Runs the database suite through a custom adapter that wraps `pg`. */

import type pg from 'pg';
import { describe } from 'vitest';
import { pgAdapter, type Sql } from '#support/guards/databases.ts';
import { ORMS } from '#support/orms/clients.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { createHoldfast } from '../../../packages/holdfast/src/database/adapter/holdfast.ts';
import type { OpenClient } from './pair.ts';
import { runSuite } from './run.ts';
import { startPostgresShop, toClient } from './sql.ts';

const openAdapter: OpenClient = async (url, poolSize) => {
  const orm = await ORMS.pg!(url, poolSize);
  const pool = orm.client as pg.Pool;
  await pool.query('create table if not exists marks (key varchar(64) primary key, mark text)');
  const adapter = { ...pgAdapter(pool), adopt: async (tx: unknown) => tx as Sql };
  return {
    ...(await toClient(() => orm)(url, poolSize)),
    guard: (options) => createHoldfast(adapter, options),
  };
};

describe.skipIf(!hasPostgres)('createHoldfast', () => {
  const start = async () => ({ ...(await startPostgresShop()), openDriver: openAdapter });
  runSuite('an adapter', start, { 'an adapter for pg': openAdapter });
});
