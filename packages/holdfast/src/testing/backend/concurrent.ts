/**
 * Runs several sessions concurrently, then searches for a sequential order in which the reference
 * state machine returns the same results.
 */

import assert, { AssertionError } from 'node:assert/strict';
import type { Backend } from '../../backend/contract.ts';
import { systemClock } from '../../base/node/system.ts';
import type { Random } from '../../base/random.ts';
import { forEachHistory, type HistoryOptions } from './histories.ts';
import { checkLinearizable, type Operation, type SequentialModel } from './linearizable.ts';
import { Model } from './model.ts';
import { retry, type TestSession, type TestStore } from './test-store.ts';
import { Workload } from './workload.ts';

/** Replays an observed step on the model. Throws if the model couldn't have produced its result. */
type Check = (model: Model) => void;
/** The output is only used in failure messages. */
type Observation = Operation<Check, unknown>;

const SESSIONS = 4;
const STEPS = 7;

/**
 * Throws at the first history that is not linearizable. Returns the number of calls that overlapped
 * an earlier one.
 */
export async function checkConcurrentHistories(options: HistoryOptions): Promise<number> {
  let overlaps = 0;
  await forEachHistory({ parallel: 1, ...options }, async (store, random) => {
    const sessions: TestSession[] = [];
    while (sessions.length < SESSIONS) sessions.push(await store.session());
    const workload = new Workload(store, random);
    const calls = (
      await Promise.all(sessions.map((session) => work(session, workload, random)))
    ).flat();
    overlaps += calls.filter(({ callMs }) =>
      calls.some((other) => other.callMs < callMs && callMs < other.returnMs),
    ).length;
    const history = [
      ...calls,
      ...sessions.flatMap(observeGrants),
      ...(await readAll(store, workload)),
    ];
    const result = checkLinearizable(history, specify(sessions, workload));
    if (result.linearizable) return;
    assert.fail(
      `The history is not linearizable. Longest valid order:\n${describe(result.order)}\nNone of these operations can come next:\n${describe(result.stuck.slice(0, 8))}`,
    );
  });
  return overlaps;
}

async function work(
  session: TestSession,
  workload: Workload,
  random: Random,
): Promise<Observation[]> {
  const { id, backend } = session;
  const seen: Observation[] = [];
  session.listen();
  for (let step = 0; step < STEPS; step++) {
    if (random.chance(0.25)) {
      seen.push(
        await (random.chance(0.5)
          ? readQueue(backend, random.pick(workload.names))
          : readRecords(backend, workload.names)),
      );
      continue;
    }
    const operations = Array.from({ length: random.pick([1, 1, 2]) }, () => workload.next(session));
    const { output: results, ...times } = await timed(() => session.apply(...operations));
    for (const [at, operation] of operations.entries()) {
      const result = results[at]!;
      workload.learn(session, operation, result);
      seen.push({
        ...times,
        input: (model) => model.apply(id, operation, result),
        output: [id, operation, result],
      });
    }
  }
  if (random.chance(0.3))
    seen.push({
      ...(await timed(() => session.end())),
      input: (model) => model.end(id),
      output: [id, 'end'],
    });
  return seen;
}

/** A lock must have been granted by the time its `held` notice arrived. */
function observeGrants({ id, notices }: TestSession): Observation[] {
  return notices
    .filter(({ state }) => state === 'held')
    .map((notice) => ({
      callMs: notice.atMs,
      returnMs: notice.atMs,
      input: (model) => model.checkNotice(id, notice),
      output: [id, notice],
    }));
}

function readAll({ backend }: TestStore, { names }: Workload): Promise<Observation[]> {
  return Promise.all([
    readRecords(backend, names),
    ...names.map((name) => readQueue(backend, name)),
  ]);
}

async function readQueue(backend: Backend, name: string): Promise<Observation> {
  const read = await timed(() => retry(() => backend.queues({ exactly: [name] })));
  return { ...read, input: (model) => model.checkQueues([name], read.output.items) };
}

async function readRecords(backend: Backend, exactly: readonly string[]): Promise<Observation> {
  const read = await timed(() => retry(() => backend.records({ exactly })));
  return { ...read, input: (model) => model.checkRecords(exactly, read.output.items) };
}

async function timed<T>(
  call: () => Promise<T>,
): Promise<{ callMs: number; output: T; returnMs: number }> {
  return { callMs: systemClock.now(), output: await call(), returnMs: systemClock.now() };
}

/** The state machine can't undo a step, so each state is stored as the steps that led to it. */
function specify(
  sessions: readonly TestSession[],
  { names }: Workload,
): SequentialModel<{ checks: readonly Check[]; key: string }, Check, unknown> {
  return {
    initial: { checks: [], key: '' },
    key: ({ key }) => key,
    step(state, next) {
      const model = new Model(sessions.map(({ id }) => id));
      const checks = [...state.checks, next];
      try {
        for (const check of checks) check(model);
      } catch (error) {
        if (error instanceof AssertionError) return undefined;
        throw error;
      }
      return { checks, key: model.fingerprint(names) };
    },
  };
}

function describe(observations: readonly Observation[]): string {
  return observations
    .map(
      ({ callMs, returnMs, output }) =>
        `${callMs.toFixed(2)} to ${returnMs.toFixed(2)}: ${JSON.stringify(output)}`,
    )
    .join('\n');
}
