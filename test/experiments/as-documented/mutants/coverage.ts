/** Selects the tests that reach a mutation, using the events from a run on unmodified code. */
import { basename, dirname } from 'node:path';
import type { Event, Selection } from './copy.ts';
import type { Mutant } from './mutations.ts';

/**
 * The time budget for testing one mutation. Some lines are reached by almost every test, and past
 * this budget it's cheaper to leave the rest to the run that tests all survivors together.
 */
const TESTS_MS_MAX = 60_000;

interface Test {
  readonly id: string;
  readonly beganMs: number;
  /** The numbers of the mutants that this test, or a child process, reached while the test ran. */
  readonly places: Set<number>;
  tookMs: number;
  /** This test's share of the file's running time. Concurrent tests split the time they overlap. */
  costMs: number;
}

export interface Coverage {
  readonly file: string;
  /** The file's tests that passed. */
  readonly tests: readonly Test[];
  /**
   * Code that ran outside of any test, such as opening a guard. It can affect every test in the
   * file.
   */
  readonly setup: Pick<Test, 'places' | 'costMs'>;
}

export function readCoverage(file: string, events: readonly Event[]): Coverage {
  const setup = { places: new Set<number>(), costMs: 0 };
  const running = new Map<string, Test>();
  const tests: Test[] = [];
  let lastMs: number | undefined;
  for (const event of events) {
    const active = running.size > 0 ? [...running.values()] : [setup];
    if (event.type === 'reached') {
      const test = running.get(event.id ?? '');
      for (const { places } of test ? [test] : active) places.add(event.place);
      continue;
    }
    const { type, id, atMs } = event;
    for (const one of active) one.costMs += (atMs - (lastMs ?? atMs)) / active.length;
    lastMs = atMs;
    const test = running.get(id);
    if (test && type === 'passed') tests.push({ ...test, tookMs: atMs - test.beganMs });
    if (type === 'began')
      running.set(id, { id, beganMs: atMs, places: new Set(), tookMs: 0, costMs: 0 });
    else running.delete(id);
  }
  return { file, tests, setup };
}

/**
 * Picks the tests to run against a mutant. Test files named after the mutated file or its folder
 * come first. The rest are sorted by cost, favoring files in which many tests reach the mutant.
 */
export function chooseTests(all: readonly Coverage[], mutant: Mutant): Selection[] {
  const { file: source, number: place } = mutant;
  const names = [`/${basename(source, '.ts')}.`, `/${basename(dirname(source))}`];
  const candidates = all.flatMap(({ file, tests, setup }) => {
    const reaching = tests.filter(({ places }) => places.has(place) || setup.places.has(place));
    const costMs = reaching.reduce((sum, test) => sum + test.costMs, setup.costMs);
    const price = costMs / Math.sqrt(reaching.length);
    const rank = names.some((name) => file.includes(name)) ? -1 / price : price;
    return reaching.length > 0 ? [{ file, reaching, costMs, rank }] : [];
  });
  const chosen: Selection[] = [];
  let totalMs = 0;
  for (const { file, reaching, costMs } of candidates.sort((a, b) => a.rank - b.rank)) {
    if (totalMs > TESTS_MS_MAX) break;
    totalMs += costMs;
    const slowestMs = Math.max(...reaching.map(({ tookMs }) => tookMs));
    chosen.push({ file, tests: reaching.map(({ id }) => id), slowestMs });
  }
  return chosen;
}
