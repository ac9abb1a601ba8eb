/**
 * The backend conformance suite, made up of named cases, random histories, and concurrent
 * histories.
 */
import { randomInt } from 'node:crypto';
import { invalidArgument } from '../../model/errors.ts';
import type { SuiteCase } from '../suite-case.ts';
import { FULL_STORE, LARGEST } from './cases/limits.ts';
import { LOCK_REQUESTS } from './cases/lock-requests.ts';
import { NEW_EPOCH } from './cases/new-epoch.ts';
import { READS, RECORDS } from './cases/records.ts';
import { BATCHES, CLOSING, SESSIONS } from './cases/sessions.ts';
import { checkConcurrentHistories } from './concurrent.ts';
import type { OpenBackendFixture } from './fixture.ts';
import { compareWithMachine } from './histories.ts';
import { type Cases, withStore } from './test-store.ts';

/** @beta */
export interface BackendSubject {
  /** Opens a fixture. Called once for each case and each random sequence of operations. */
  readonly open: OpenBackendFixture;
  /**
   * How many random sequences of operations to run in the sequential test, and again in the
   * concurrent test. Defaults to 20.
   */
  readonly histories?: number | undefined;
  /**
   * To reproduce a failure, pass the seed from its error message. Defaults to `HOLDFAST_TEST_SEED`,
   * or a random seed if that isn't set.
   */
  readonly seed?: number | undefined;
}

/**
 * Returns the tests that every lock backend must pass. Some wait for sessions to expire, so set
 * your test timeout to a minute.
 * @beta
 */
export function backendSuite({
  open,
  histories = 20,
  seed = Number(process.env.HOLDFAST_TEST_SEED ?? randomInt(2 ** 30)),
}: BackendSubject): SuiteCase[] {
  if (typeof open !== 'function')
    throw invalidArgument('backendSuite requires `open`, a function that returns a fixture.');
  // An invalid value would make the tests pass without running a single history.
  if (!Number.isSafeInteger(histories) || histories < 1)
    throw invalidArgument(`histories must be a whole number of at least 1, but got ${histories}.`);
  if (!Number.isSafeInteger(seed))
    throw invalidArgument(`seed must be a whole number, but got ${seed}.`);
  const options = { open, histories, seed };
  return [
    ...namedCases(open),
    {
      name: 'random histories match the reference model',
      run: async () => void (await compareWithMachine(options)),
    },
    {
      name: 'concurrent histories are linearizable',
      run: async () => void (await checkConcurrentHistories(options)),
    },
  ];
}

/** One case for each rule of the contract. */
export function namedCases(open: OpenBackendFixture): SuiteCase[] {
  const list = (group: string, cases: Cases, { isAlone = false } = {}): SuiteCase[] =>
    Object.entries(cases).map(([name, check]) => ({
      name: `${group}: ${name}`,
      run: async () => withStore(await open({ isAlone }), check),
    }));
  return [
    ...list('sessions', SESSIONS),
    ...list('batches', BATCHES),
    ...list('lock requests', LOCK_REQUESTS),
    ...list('records', RECORDS),
    ...list('reads', READS),
    ...list('limits', LARGEST),
    ...list('a new epoch', NEW_EPOCH, { isAlone: true }),
    ...list('a full store', FULL_STORE, { isAlone: true }),
    ...list('closing', CLOSING, { isAlone: true }),
  ];
}
