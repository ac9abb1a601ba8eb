/** Kills or stops real processes that share schedules, in a directory or on a server. */

import type { ChildProcess } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { seededRandom } from '../../../../packages/holdfast/src/base/random.ts';
import { withoutCredentials } from '../../../../packages/holdfast/src/base/url.ts';
import { type Client, connect } from '../../../../packages/holdfast/src/client/client.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { startChild } from '../../support/child.ts';
import { chooseEngines, withEngine } from '../../support/engines.ts';
import { joinParts, type Part } from './part.ts';

const PROCESSES = 5;
const SCHEDULES = 5;
const NAMES = Array.from({ length: SCHEDULES }, (_, i) => `s${i}`);
/** Longer than the TTL, so that other processes take over. */
const STOP_MS = 5_000;
/** The ticks that are open at the end must be done within this time. */
const END_MS_MAX = 300_000;

/** On the engine that `--engine` names. Otherwise on a directory, and with `--long` on all engines. */
export async function runProcesses(context: Context): Promise<Part> {
  const parts: Part[] = [];
  for (const target of chooseEngines(context)) {
    const folder = mkdtempSync(join(context.scratch, 'bills-'));
    parts.push(
      await withEngine(context, target, ({ url }, own) =>
        runOn(own, { name: withoutCredentials(target), folder, url }),
      ),
    );
  }
  return joinParts(parts);
}

interface Place {
  readonly name: string;
  readonly folder: string;
  readonly url: string;
}

async function runOn(context: Context, { name: engine, folder, url }: Place): Promise<Part> {
  const { long, seed, log } = context;
  const random = seededRandom(seed);
  const program = new URL('./worker.ts', import.meta.url);
  const workers = new Map<string, ChildProcess>();
  const start = async (name: string): Promise<void> => {
    const [child] = await startChild<string>(context, program, [folder, url, name, ...NAMES]);
    workers.set(name, child);
  };
  await Promise.all(Array.from({ length: PROCESSES }, (_, i) => start(`p${i}`)));
  const hf = await connect(url, { wait: '5m', log: () => {} });
  for (let round = 0; round < (long ? 20 : 4); round++) {
    await pause(1_000 + random.next() * 2_000);
    const leader = await leaderOf(hf, random.pick(NAMES), workers);
    const worker = workers.get(leader)!;
    const isKill = round % 2 === 1;
    log(`${isKill ? 'kill' : 'stop'} ${leader}`);
    if (isKill) {
      worker.removeAllListeners('exit').kill('SIGKILL');
      workers.delete(leader);
      await start(`p${PROCESSES + round}`);
    } else {
      worker.kill('SIGSTOP');
      await pause(STOP_MS);
      worker.kill('SIGCONT');
    }
  }
  await finish(hf);
  const { ticks, unreported } = await countReports(hf);
  await hf.close();
  for (const worker of workers.values()) worker.removeAllListeners('exit').kill('SIGKILL');
  const twice = countTwice(join(folder, 'guarded'));
  return {
    ok: unreported === 0 && twice === 0,
    results: {
      [`${engine}: ticks in real processes`]: ticks,
      [`${engine}: of these neither done nor reported`]: unreported,
      [`${engine}: of these with two effects`]: twice,
    },
    twice: countTwice(join(folder, 'unguarded')),
  };
}

/** The living process that has run the last tick, and probably runs the next one. */
async function leaderOf(
  hf: Client,
  name: string,
  workers: ReadonlyMap<string, ChildProcess>,
): Promise<string> {
  for (;;) {
    const reports = await hf.schedules.history(name);
    const { by = '' } = reports.find((one) => one.by !== undefined) ?? {};
    if (workers.has(by)) return by;
    await pause(200);
  }
}

/** Pauses the schedules, and waits for the ticks that run. */
async function finish(hf: Client): Promise<void> {
  for (const name of NAMES) await hf.schedules.pause(name);
  const untilMs = performance.now() + END_MS_MAX;
  while (performance.now() < untilMs) {
    if ((await hf.schedules.list()).every(({ state }) => state === 'paused')) return;
    await pause(500);
  }
}

/** Counts the ticks between the first and the last one. Open ones wait for the end of the pause, and are not lost. */
async function countReports(
  hf: Client,
): Promise<{ readonly ticks: number; readonly unreported: number }> {
  let ticks = 0;
  let unreported = 0;
  for (const { name, open } of await hf.schedules.list()) {
    const reported = new Set(open.map(Number));
    for (const report of await hf.schedules.history(name, { limit: 100_000 })) {
      const { atMs, untilMs = atMs } = report;
      for (let tickMs = atMs; tickMs <= untilMs; tickMs += 1_000) reported.add(tickMs);
    }
    const tickMs = [...reported];
    const all = (Math.max(...tickMs) - Math.min(...tickMs)) / 1_000 + 1;
    ticks += all;
    unreported += all - reported.size;
  }
  return { ticks, unreported };
}

/** How many lines of the file are there a second time. */
function countTwice(path: string): number {
  const lines = existsSync(path) ? readFileSync(path, 'utf8').trim().split('\n') : [];
  return lines.length - new Set(lines).size;
}
