/** Kills and pauses real processes in the middle of a `holdfast.schedule` run, on each database. */
import type { ChildProcess } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { STORES, type StoreName } from '#support/stores/index.ts';
import { eventually } from '#support/waiting.ts';
import type { ScheduledRunReport } from '../../../../packages/holdfast/src/model/jobs.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { startChild } from '../../support/child.ts';
import { isolated } from '../../support/hosts.ts';
import { joinParts, type Part } from './part.ts';

const PROGRAM = new URL('./database-worker.ts', import.meta.url);
/**
 * How long a process stays paused. It's longer than the TTL, so that another process takes over.
 */
const STOP_MS = 6_000;
const PATIENCE_MS = 90_000;

export async function runOnDatabases(context: Context): Promise<Part> {
  const names = Object.keys(STORES) as StoreName[];
  return joinParts(
    await Promise.all(names.map((name) => isolated(context, (own) => runOn(own, name)))),
  );
}

async function runOn(context: Context, name: StoreName): Promise<Part> {
  const store = await STORES[name]();
  const { address } = await store.start(context);
  const notes = await store.open(address);
  const holdfast = await notes.guard({});
  context.cleanup(() => holdfast.close().then(notes.close));
  const file = join(context.scratch, 'bills');
  const workers: ChildProcess[] = [];
  const start = async (): Promise<void> => {
    const [child] = await startChild<string>(context, PROGRAM, [name, address, file]);
    workers.push(child.removeAllListeners('exit'));
  };
  await Promise.all([start(), start()]);
  let sinceMs = 0;
  for (let round = 0; round < (context.long ? 20 : 4); round++) {
    const signal = round % 2 === 0 ? 'SIGSTOP' : 'SIGKILL';
    writeFileSync(`${file}.${signal}`, '');
    await eventually(() => !existsSync(`${file}.${signal}`), `a run on ${name}`, PATIENCE_MS);
    await (signal === 'SIGKILL' ? start() : pause(STOP_MS));
    for (const worker of workers) worker.kill('SIGCONT');
    sinceMs = Date.now();
    const hasCaughtUp = async () => {
      await pause(200);
      return Object.values(await notes.readAll()).some((id) => Date.parse(id) > sinceMs);
    };
    await eventually(hasCaughtUp, `new runs on ${name} after ${signal}`, PATIENCE_MS);
  }
  const { items } = await holdfast.schedules.history('billing', { limit: 1_000 });
  const runs = items.filter(({ id }) => Date.parse(id) <= sinceMs);
  const bills = Object.values(await notes.readAll());
  const lost = countLost(runs, bills);
  const twice = countTwice(readFileSync(file, 'utf8').trim().split('\n'));
  return {
    ok: twice > 0 && lost === 0 && countTwice(bills) === 0,
    results: {
      [`holdfast.schedule on ${name}: bills`]: bills.length,
      [`holdfast.schedule on ${name}: runs neither billed nor reported as skipped`]: lost,
      [`holdfast.schedule on ${name}: runs with two bills`]: countTwice(bills),
    },
    twice,
  };
}

/**
 * Counts the runs that were neither billed nor reported as skipped. `runs` is sorted newest first.
 * One skipped entry can cover a range of runs, and its error says where that range ends.
 */
function countLost(runs: readonly ScheduledRunReport[], bills: readonly string[]): number {
  const periods = runs
    .filter(({ id, state }) => state === 'skipped' || (state === 'completed' && bills.includes(id)))
    .map(({ id, error }) => [Date.parse(id), Date.parse(error?.split('until ')[1] ?? id)] as const);
  let lost = 0;
  for (let atMs = Date.parse(runs.at(-1)!.id); atMs <= Date.parse(runs[0]!.id); atMs += 1_000)
    if (!periods.some(([fromMs, untilMs]) => fromMs <= atMs && atMs <= untilMs)) lost++;
  return lost;
}

function countTwice(ids: readonly string[]): number {
  return ids.length - new Set(ids).size;
}
