/**
 * Runs the job model briefly with fixed seeds. For a long run with controls, use `npm run prove --
 * job-model`.
 */
import { describe, expect, test } from 'vitest';
import { hasPostgres } from '#support/postgres-backend.ts';
import { BUGS, type BugName, patchSources } from '../../experiments/never-twice/job-model/bugs.ts';
import { type DatabaseName, startDatabase } from './databases.ts';
import { type SearchOptions, search } from './search.ts';

async function expectPromisesToHold(name: DatabaseName, options: SearchOptions): Promise<void> {
  const database = await startDatabase(name);
  const { failure } = await search(database, options).finally(() => database.close());
  expect(failure?.text).toBeUndefined();
}

describe('random sequences of job and operator actions', { timeout: 600_000 }, () => {
  test("don't violate any guarantee on SQLite", () =>
    expectPromisesToHold('sqlite', { seed: 1, actions: 600 }));

  test.skipIf(!hasPostgres)("don't violate any guarantee on PostgreSQL", () =>
    expectPromisesToHold('postgres', { seed: 1_000, actions: 400 }),
  );
});

test.each(Object.keys(BUGS) as BugName[])(
  'the planted bug "%s" still matches the source code',
  (bug) => {
    expect(patchSources(bug).size).toBeGreaterThan(0);
  },
);
