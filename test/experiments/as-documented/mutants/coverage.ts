/** Selects the tests that reach a mutation, using the events from a run on unmodified code. */
import { basename, dirname } from 'node:path';
import type { Event, Selection } from './copy.ts';
import type { Mutant } from './mutations.ts';

/**
 * Every test reaches a central line. After this much time, it's cheaper to leave the remaining
 * files to the run that all the survivors share.
 */
const TESTS_MS_MAX = 60_000;

interface Test {
  readonly id: string;
  readonly beganMs: number;
  /** The numbers of the mutants that it reached, or that a child process reached while it ran. */
  readonly places: Set<number>;
  tookMs: number;
  /** Its share of the file's time. Concurrent tests divide the time in which they overlap. */
  costMs: number;
}

export interface Coverage {
  readonly file: string;
  /** Only those that have passed. */
  readonly tests: readonly Test[];
  /** What happens between the tests, such as the opening of a guard, can affect each of them. */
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

/** Test files whose path has the name of the source or of its folder come first. The quickest follow, with a discount for those with many tests. */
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
