/** Kills or pauses real processes that share schedules through a directory or a server. */

import type { ChildProcess } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { listLockSchedules } from '#support/schedules.ts';
import { eventually } from '#support/waiting.ts';
import { seededRandom } from '../../../../packages/holdfast/src/base/random.ts';
import { withoutCredentials } from '../../../../packages/holdfast/src/base/url.ts';
import { connect, type LockClient } from '../../../../packages/holdfast/src/client/client.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { chooseBackends, withBackend } from '../../support/backends.ts';
import { startChild } from '../../support/child.ts';
import { joinParts, type Part } from './part.ts';

const PROCESSES = 5;
const SCHEDULES = 5;
const NAMES = Array.from({ length: SCHEDULES }, (_, i) => `s${i}`);
/**
 * How long a process stays paused. It's longer than the TTL, so that another process takes over.
 */
const STOP_MS = 5_000;
const RECOVERY_MS_MAX = 60_000;

/**
 * Runs on the backend given by `--backend`. The default is a directory, or every backend with
 * `--long`.
 */
export async function runProcesses(context: Context): Promise<Part> {
  const parts: Part[] = [];
  for (const target of chooseBackends(context)) {
    const folder = mkdtempSync(join(context.scratch, 'bills-'));
    parts.push(
      await withBackend(context, target, ({ url }, own) =>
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

async function runOn(context: Context, { name: backend, folder, url }: Place): Promise<Part> {
  const { long, seed, log } = context;
  const random = seededRandom(seed);
  const program = new URL('./worker.ts', import.meta.url);
  const workers = new Map<string, ChildProcess>();
  const start = async (name: string): Promise<void> => {
    const [child] = await startChild<string>(context, program, [folder, url, name, ...NAMES]);
    workers.set(name, child);
  };
  await Promise.all(Array.from({ length: PROCESSES }, (_, i) => start(`p${i}`)));
  const locks = await connect(url, { waitTimeout: '5m', log: () => {} });
  for (let round = 0; round < (long ? 20 : 4); round++) {
    await pause(1_000 + random.next() * 2_000);
    const runner = await findRunner(locks, workers);
    const worker = workers.get(runner)!;
    const isKill = round % 2 === 1;
    log(`${isKill ? 'kill' : 'stop'} ${runner}`);
    if (isKill) {
      worker.removeAllListeners('exit').kill('SIGKILL');
      workers.delete(runner);
      await start(`p${PROCESSES + round}`);
    } else {
      worker.kill('SIGSTOP');
      await pause(STOP_MS);
      worker.kill('SIGCONT');
    }
    const faultMs = Date.now();
    const hasResumed = (name: string) =>
      readLines(join(folder, 'guarded')).some(
        (id) => id.startsWith(`${name}/`) && Date.parse(id.slice(name.length + 1)) > faultMs,
      );
    await eventually(() => NAMES.every(hasResumed), 'a new run of each schedule', RECOVERY_MS_MAX);
  }
  const begun = readLines(join(folder, 'begun'));
  const countUnfinished = () => begun.filter((path) => !existsSync(join(folder, path))).length;
  await eventually(() => countUnfinished() === 0, 'the last runs', RECOVERY_MS_MAX).catch(() => {});
  const [unfinished, takeovers] = [countUnfinished(), countTwice(join(folder, 'begun'))];
  await locks.close();
  for (const worker of workers.values()) worker.removeAllListeners('exit').kill('SIGKILL');
  const twice = countTwice(join(folder, 'guarded'));
  return {
    ok: unfinished === 0 && twice === 0 && takeovers > 0,
    results: {
      [`${backend}: runs in real processes`]: new Set(begun).size,
      [`${backend}: takeovers`]: takeovers,
      [`${backend}: runs that never finished`]: unfinished,
      [`${backend}: runs that committed twice`]: twice,
    },
    twice: countTwice(join(folder, 'unguarded')),
  };
}

/** Returns a live process that's in the middle of a run. */
async function findRunner(
  locks: LockClient,
  workers: ReadonlyMap<string, ChildProcess>,
): Promise<string> {
  for (;;) {
    for (const { lastRun } of await listLockSchedules(locks))
      if (lastRun?.state === 'running' && workers.has(lastRun.holder)) return lastRun.holder;
    await pause(50);
  }
}

function readLines(path: string): string[] {
  return existsSync(path) ? readFileSync(path, 'utf8').trim().split('\n') : [];
}

/** Counts the duplicate lines in a file. */
function countTwice(path: string): number {
  const lines = readLines(path);
  return lines.length - new Set(lines).size;
}
