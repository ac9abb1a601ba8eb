/**
 * The Vitest setup file for the mutated copy of the repository. It skips tests that aren't in
 * `selection.json`, and logs test events to `events.jsonl`.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { appendFileSync, readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { aroundEach, beforeAll, beforeEach, type RunnerTask } from 'vitest';
import type { Event, Selection } from './copy.ts';

const EVENTS = resolve('events.jsonl');
const selections: Selection[] = JSON.parse(readFileSync('selection.json', 'utf8'));

// Concurrent tests overlap, so probes use the async context to find out which test reached them.
if (selections.some(({ hasProbes }) => hasProbes)) {
  const runningTest = new AsyncLocalStorage<string>();
  Object.assign(globalThis, { runningTest });
  aroundEach((runTest, { task }) => runningTest.run(task.id, runTest));
}

// biome-ignore lint/correctness/noEmptyPattern: Vitest requires a pattern here.
beforeAll(({}, file) => {
  const selection = selections.find((one) => one.file === file.name)!;
  skipOthers(file, selection);
  record('opened', file);
  return () => record(hasFailed(file) ? 'broken' : 'closed', file);
});

beforeEach(({ task, onTestFinished }) => {
  record('began', task);
  onTestFinished(() => record(hasFailed(task) ? 'failed' : 'passed', task));
});

/**
 * Skips the tests that weren't selected. It skips whole suites where it can, so that they don't
 * start their servers.
 */
function skipOthers(task: RunnerTask, selection: Selection): void {
  const isWanted = selection.tests?.some((id) => `${id}_`.startsWith(`${task.id}_`)) ?? true;
  if (!isWanted || selection.skipped?.includes(task.id)) task.mode = 'skip';
  if (task.type === 'suite') for (const child of task.tasks) skipOthers(child, selection);
}

function hasFailed(task: RunnerTask): boolean {
  return task.result?.state === 'fail' || (task.type === 'suite' && task.tasks.some(hasFailed));
}

/** If a suite's hook fails, the error is on that suite rather than on the file or a test. */
function findError(task: RunnerTask): string | undefined {
  const own = task.result?.errors?.[0]?.stack;
  return own ?? (task.type === 'suite' ? task.tasks.map(findError).find(Boolean) : undefined);
}

function record(type: Exclude<Event['type'], 'reached'>, task: RunnerTask): void {
  const { id, name, file } = task;
  const error = findError(task);
  const event: Event = { type, id, name, error, file: file.name, atMs: process.uptime() * 1_000 };
  appendFileSync(EVENTS, `${JSON.stringify(event)}\n`);
  // Forget what the probes have reported, so that they report again for the next test.
  Object.assign(globalThis, { reportedEvents: new Set() });
}
