/** A brief run of the model with fixed seeds. `npm run prove -- job-model` is the long one, and has the controls. */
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
  test('keep every promise on SQLite', () =>
    expectPromisesToHold('sqlite', { seed: 1, actions: 600 }));

  test.skipIf(!hasPostgres)('keep every promise on PostgreSQL', () =>
    expectPromisesToHold('postgres', { seed: 1_000, actions: 400 }),
  );
});

test.each(Object.keys(BUGS) as BugName[])('the control still applies where %s', (bug) => {
  expect(patchSources(bug).size).toBeGreaterThan(0);
});
