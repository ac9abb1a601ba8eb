/**
 * Runs the same cases as `postgres.test.ts` without the routines that speed up updates, taking
 * jobs, and the start of a transaction.
 */
import { afterAll, describe, expect, vi } from 'vitest';
import { hasPostgres } from '#support/postgres-backend.ts';
import type * as Routines from '../../../packages/holdfast/src/database/postgres/job-routines.ts';
import type { Statement } from '../../../packages/holdfast/src/jobs/store/statements.ts';
import { startPostgresShop } from '../database/sql.ts';
import { runSuite } from './run.ts';

const openingSql = vi.hoisted(() => vi.fn());

vi.mock('../../../packages/holdfast/src/database/postgres/job-routines.ts', async (load) => {
  const real = await load<typeof Routines>();
  // Inserting a single job or effect has no generic path.
  const isRowWrite = (one: Statement) => one.kind === 'insert' && real.isRowWrite(one);
  return { ...real, isRowWrite, openingSql, takeJobsJson: () => undefined };
});

describe.skipIf(!hasPostgres)("jobs on PostgreSQL's generic path", () => {
  runSuite('PostgreSQL', startPostgresShop);
  afterAll(() => expect(openingSql).toHaveBeenCalled());
});
