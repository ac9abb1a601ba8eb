/** A callback can throw anything, so the code that describes or classifies a thrown value must never throw itself. */
import { constants } from 'node:buffer';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { HOSTILE_VALUES, hostileValue } from '#support/thrown-values.ts';
import * as mysql from '../../packages/holdfast/src/backend/mysql/errors.ts';
import { describeError } from '../../packages/holdfast/src/client/report/describe-error.ts';
import { isStopError } from '../../packages/holdfast/src/client/stopping.ts';
import * as mongodb from '../../packages/holdfast/src/database/mongodb/errors.ts';
import * as postgres from '../../packages/holdfast/src/database/postgres/errors.ts';
import { isBusy } from '../../packages/holdfast/src/database/sqlite/connection.ts';
import { connect } from '../../packages/holdfast/src/index.ts';
import { findObstacle } from '../../packages/holdfast/src/jobs/effects/errors.ts';
import { describeFailure, nameError } from '../../packages/holdfast/src/jobs/error-texts.ts';
import {
  abortError,
  errorMessage,
  HoldfastError,
  withOutcome,
} from '../../packages/holdfast/src/model/errors.ts';

const RUNS = { numRuns: 1_000 };

async function forAnyValue(check: (value: unknown) => unknown): Promise<void> {
  await fc.assert(
    fc.property(hostileValue, (create) => void check(create())),
    { ...RUNS, examples: Object.values(HOSTILE_VALUES).map((create) => [create]) },
  );
}

function expectStorable(text: string | null, lengthMax: number): void {
  expect(text!.length).toBeLessThanOrEqual(lengthMax);
  expect([text!.isWellFormed(), text!.includes('\0')]).toEqual([true, false]);
}

test.each(Object.entries({ errorMessage, describeError }))(
  '%s returns a string for any value',
  (_, describe) => forAnyValue((value) => expect(typeof describe(value)).toBe('string')),
);

test('any thrown value is described by a string that every database can store', async () => {
  const check = (value: unknown): void => {
    const { error, error_detail } = describeFailure(value);
    expectStorable(error, 300);
    expectStorable(error_detail, 4_000);
    expectStorable(nameError(value), 100);
  };
  await forAnyValue(check);
  check(new Error('x'.repeat(constants.MAX_STRING_LENGTH)));
});

test('an unreadable cause does not hide the rest of the error', () => {
  const cause = JSON.parse('{"name":{"toString":0},"message":"no"}');
  expect(describeFailure(new Error('webhook failed', { cause }))).toEqual({
    error: 'Error: webhook failed',
    error_detail: 'Error: webhook failed\ncaused by Error: no',
  });
});

test.each<[string, (value: unknown) => unknown]>([
  ['HoldfastError.is', (value) => HoldfastError.is(value)],
  ['HoldfastError.from', (value) => HoldfastError.from(value)],
  ['toJSON', (cause) => new HoldfastError('internal', 'failed', { cause }).toJSON()],
  ['withOutcome', (value) => withOutcome(value, 'unknown')],
  ['abortError', (value) => abortError(AbortSignal.abort(value), 'unknown')],
  ['isStopError', (value) => isStopError(value, undefined)],
  ['findObstacle', findObstacle],
  ["PostgreSQL's databaseError", postgres.databaseError],
  ["PostgreSQL's commitError", postgres.commitError],
  ["PostgreSQL's lostConnectionError", postgres.lostConnectionError],
  ["MySQL's databaseError", (value) => mysql.databaseError(value)],
  ["MongoDB's isRollback", mongodb.isRollback],
  ["MongoDB's rollbackError", (value) => mongodb.rollbackError(value, true)],
  ["SQLite's isBusy", isBusy],
])('%s accepts any value', (_, classify) => forAnyValue(classify));

test.each(['not JSON', 'null'])(
  'a fake PostgreSQL error with the detail "%s" is accepted',
  (detail) => {
    const cause = { severity: 'ERROR', code: 'HF001', detail };
    expect(postgres.databaseError(new Error('rejected', { cause })).code).toBe('stale-token');
  },
);

test.each(Object.entries(HOSTILE_VALUES))(
  'a leader that throws %s after losing its lock campaigns again, and can still be stopped',
  async (_, create) => {
    await using locks = await connect('memory:', { log: () => {} });
    const stop = new AbortController();
    let terms = 0;
    await locks.election('poller').lead(
      async ({ signal }) => {
        const aborted = new Promise((resolve) => signal.addEventListener('abort', resolve));
        if (++terms === 1) await locks.forceRelease('poller', { reason: 'test' });
        else stop.abort();
        await aborted;
        throw create();
      },
      { signal: stop.signal },
    );
    expect(terms).toBe(2);
  },
);
