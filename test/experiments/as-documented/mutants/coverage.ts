/** Finds the test files that run the line of a planted fault. */
import { readFileSync } from 'node:fs';
import type { Profiler } from 'node:inspector';
import { basename } from 'node:path';
import { type Mutation, offsetOfLine } from './mutations.ts';

/** A fault in a central line is reached by every test. Those beyond this time are left out, which can only lower the score. */
const TESTS_MS_MAX = 60_000;

/** The run of a test file without any fault. */
export interface CleanRun {
  readonly file: string;
  /** Without the start of Vitest and the loading of modules, which the files of one run share. */
  readonly tookMs: number;
  readonly scripts: readonly Profiler.ScriptCoverage[];
}

/** Tests with the name of the source come first, because coverage misses child processes. The quickest follow. */
export function chooseTests(runs: readonly CleanRun[], mutation: Mutation): string[] {
  const offset = offsetOfLine(readFileSync(mutation.file, 'utf8'), mutation);
  const own = runs.filter(
    ({ file }) => basename(file).split('.')[0] === basename(mutation.file, '.ts'),
  );
  const others = runs
    .filter((run) => !own.includes(run) && hasRun(run, mutation.file, offset))
    .sort((a, b) => a.tookMs - b.tookMs);
  const chosen: string[] = [];
  let totalMs = 0;
  for (const { file, tookMs } of [...own, ...others]) {
    totalMs += tookMs;
    if (totalMs < TESTS_MS_MAX || chosen.length === 0) chosen.push(file);
  }
  return chosen;
}

/** V8 reports nested ranges, of which the innermost decides. */
function hasRun({ scripts }: CleanRun, file: string, offset: number): boolean {
  const [innermost] = (scripts.find(({ url }) => url.endsWith(file))?.functions ?? [])
    .flatMap(({ ranges }) => ranges)
    .filter(({ startOffset, endOffset }) => startOffset <= offset && offset < endOffset)
    .sort((a, b) => a.endOffset - a.startOffset - (b.endOffset - b.startOffset));
  return (innermost?.count ?? 0) > 0;
}
