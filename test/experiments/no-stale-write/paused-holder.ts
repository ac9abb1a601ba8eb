/**
 * Pauses lock holders until their leases expire. Five processes update a real resource under a lock
 * in etcd, with a 2 s TTL. Every few seconds, the holder gets SIGSTOP between its read and its
 * write. Once its lease has expired and others have written, it resumes and writes.
 *
 * The guard must reject that write. In the unguarded control, the write succeeds and destroys
 * acknowledged updates.
 */

import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { startEtcd } from '#support/servers/etcd.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { install } from '../../../scripts/packages.mjs';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';
import { type Entry, GUARDS, type GuardName } from './guards/resource-clients.ts';
import { RESOURCES, type RunningResource } from './guards/resources.ts';
import type { Task, WorkerMessage } from './guards/worker.ts';

const PROCESSES = 5;
const TTL_MS = 2_000;
const STOPPED_MS = [TTL_MS + 400, TTL_MS + 1_200] as const;
const BETWEEN_MS = 600;

const PACKAGES: Readonly<Partial<Record<GuardName, Readonly<Record<string, string>>>>> = {
  postgres: { initdb: 'postgresql' },
  redis: { 'redis-server': 'redis-server' },
  cache: { varnishd: 'varnish' },
};

export const experiment: Experiment = {
  about:
    "a paused holder's stale write is rejected (--guard postgres|redis|file|http|object|stream|cache)",
  needs: { etcd: 'etcd-server' },
  async run(context: Context): Promise<Report> {
    const { options, long, log } = context;
    const guard = (options.guard ?? 'file') as GuardName;
    if (!GUARDS.includes(guard)) throw new Error(`--guard is one of ${GUARDS.join(', ')}`);
    const lacking = install({ ...PACKAGES[guard] });
    if (lacking.length > 0) throw new Error(`not installed: ${lacking.join(', ')}`);
    const etcd = await startEtcd();
    context.cleanup(() => etcd.stop());
    const backendUrl = `etcd://127.0.0.1:${etcd.port}`;

    log(`${guard}: control, without the guard`);
    const control = await runPhase(context, guard, false, backendUrl, long ? 30_000 : 7_000);
    log(`${guard}: with the guard`);
    const guarded = await runPhase(context, guard, true, backendUrl, long ? 300_000 : 12_000);
    const broke = control['stale effects'] > 0 && control['lost acknowledged effects'] > 0;
    const held =
      guarded['stale effects'] === 0 &&
      guarded['lost acknowledged effects'] === 0 &&
      guarded['stale writes rejected'] > 0 &&
      guarded['acknowledged effects'] > 0;
    return { ok: held && broke, results: { guard, ...guarded }, control: { broke, ...control } };
  },
};

type Outcome = Record<
  | 'seconds'
  | 'times stopped'
  | 'acknowledged effects'
  | 'stale writes rejected'
  | 'stale effects'
  | 'lost acknowledged effects',
  number
>;

interface Worker {
  readonly child: ChildProcess;
  readonly name: string;
}

async function runPhase(
  context: Context,
  guard: GuardName,
  guarded: boolean,
  backendUrl: string,
  durationMs: number,
): Promise<Outcome> {
  const directory = join(context.scratch, `${guard}-${guarded ? 'guarded' : 'plain'}`);
  const resource = await RESOURCES[guard](guarded, directory);
  const workers: Worker[] = [];
  const done: Entry[] = [];
  const failures = new Map<string, number>();
  let rejected = 0;
  let onWorking: ((worker: Worker) => void) | undefined;
  const onMessage = (worker: Worker, message: WorkerMessage): void => {
    if (message.type === 'working') onWorking?.(worker);
    else if (message.type === 'done') done.push(message);
    else if (message.type === 'refused') rejected++;
    else failures.set(message.message, (failures.get(message.message) ?? 0) + 1);
  };
  try {
    for (let i = 0; i < PROCESSES; i++) {
      const name = `${guarded ? 'g' : 'c'}${i}`;
      workers.push(
        start({ address: resource.address, backendUrl, name, ttlMs: TTL_MS }, name, onMessage),
      );
    }
    // Wait for the first acknowledged write, which shows that everything is running.
    for (let waited = 0; done.length === 0 && waited < 20_000; waited += 50) await pause(50);
    const begun = performance.now();
    let stopped = 0;
    while (performance.now() - begun < durationMs) {
      const victim = await new Promise<Worker | undefined>((resolve) => {
        onWorking = resolve;
        setTimeout(resolve, 5_000, undefined);
      });
      onWorking = undefined;
      if (!victim) continue;
      victim.child.kill('SIGSTOP');
      stopped++;
      const [from, to] = STOPPED_MS;
      await pause(from + Math.random() * (to - from));
      victim.child.kill('SIGCONT');
      await pause(BETWEEN_MS);
    }
    const seconds = Math.round((performance.now() - begun) / 1_000);
    await stopAll(workers);
    for (const [message, times] of failures) context.log(`  ${times} × ${message.slice(0, 160)}`);
    const verdict = countFaults(await resource.history(), done, resource);
    return {
      seconds,
      'times stopped': stopped,
      'acknowledged effects': done.length,
      'stale writes rejected': rejected,
      ...verdict,
    };
  } finally {
    await stopAll(workers);
    await resource.stop();
  }
}

function start(
  task: Task,
  name: string,
  onMessage: (worker: Worker, message: WorkerMessage) => void,
): Worker {
  const flags = SOURCE_FLAGS;
  const child = spawn(
    process.execPath,
    [...flags, join(import.meta.dirname, 'guards/worker.ts'), JSON.stringify(task)],
    { stdio: ['ignore', 'inherit', 'inherit', 'ipc'] },
  );
  const worker = { child, name };
  child.on('message', (message) => onMessage(worker, message as WorkerMessage));
  child.on('error', () => {});
  return worker;
}

/** Asks the workers to stop, so that no write is interrupted, and kills any that don't. */
async function stopAll(workers: readonly Worker[]): Promise<void> {
  await Promise.all(
    workers.map(async ({ child }) => {
      if (child.exitCode !== null || child.signalCode !== null) return;
      const ended = once(child, 'exit');
      child.kill('SIGCONT');
      if (child.connected) child.send('stop', () => {});
      const timer = setTimeout(() => child.kill('SIGKILL'), 6_000);
      await ended;
      clearTimeout(timer);
    }),
  );
}

/**
 * Counts stale and lost writes. A write is stale if it follows one with a higher token. It's lost
 * if it was acknowledged, but then overwritten by a worker that hadn't read it.
 */
function countFaults(
  history: readonly Entry[],
  done: readonly Entry[],
  { sampled }: RunningResource,
): Pick<Outcome, 'stale effects' | 'lost acknowledged effects'> {
  let greatest = 0;
  let stale = 0;
  const effective: Entry[] = [];
  const overwritten = new Set<string>();
  for (const entry of history) {
    const token = Number(entry.token);
    if (token < greatest) stale++;
    else greatest = token;
    while (effective.length > 0 && effective.at(-1)!.n >= entry.n) {
      overwritten.add(effective.pop()!.operation);
    }
    effective.push(entry);
  }
  const kept = new Set(effective.map(({ operation }) => operation));
  const lost = done.filter(({ operation }) =>
    sampled ? overwritten.has(operation) : !kept.has(operation),
  );
  return { 'stale effects': stale, 'lost acknowledged effects': lost.length };
}
