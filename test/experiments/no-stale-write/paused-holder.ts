/**
 * Pauses lock holders until their leases expire. Five processes update a real resource under a lock
 * in etcd, with a 2 s TTL. Every few seconds, the holder gets SIGSTOP between its read and its
 * write. It resumes once its lease has expired, and its successor has written and read again.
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
import type { Command, Task, WorkerMessage } from './guards/worker.ts';

const PROCESSES = 5;
const TTL_MS = 2_000;
/** How long to wait for a worker to reach a step before the proof fails. */
const STEP_MS_MAX = 30_000;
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
    const broke =
      control['stale effects'] >= control['times stopped'] &&
      control['lost acknowledged effects'] > 0;
    const held =
      guarded['stale effects'] === 0 &&
      guarded['lost acknowledged effects'] === 0 &&
      guarded['stale writes rejected'] >= guarded['times stopped'] &&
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

/** Lets each worker write as soon as it has read, unless the proof is waiting for that step. */
class Steps {
  #take: ((worker: Worker, message: WorkerMessage) => boolean) | undefined;

  receive(worker: Worker, message: WorkerMessage): void {
    if (this.#take?.(worker, message)) this.#take = undefined;
    else if (message.type === 'working') send(worker.child, 'write');
  }

  /** Waits for a matching message. If it's `working`, the worker waits for the `write` command. */
  next(
    step: string,
    matches: (worker: Worker, message: WorkerMessage) => boolean,
  ): Promise<Worker> {
    const { promise, resolve, reject } = Promise.withResolvers<Worker>();
    const timer = setTimeout(reject, STEP_MS_MAX, new Error(`Timed out waiting for ${step}.`));
    this.#take = (worker, message) => {
      const isMatch = matches(worker, message);
      if (isMatch) resolve(worker);
      return isMatch;
    };
    return promise.finally(() => clearTimeout(timer));
  }
}

/**
 * Pauses the holder between its read and its write, and resumes it while its successor is waiting
 * at the same step. If the successor kept going, it could overwrite the stale write before a
 * cache's reader had seen it.
 */
async function pauseHolder(
  steps: Steps,
  done: readonly Entry[],
  { sample }: RunningResource,
): Promise<void> {
  const victim = await steps.next("a holder's read", (_, { type }) => type === 'working');
  victim.child.kill('SIGSTOP');
  const successor = await steps.next(
    "the successor's second read",
    (_, message) => message.type === 'working' && done.some(({ token }) => token === message.token),
  );
  await sample?.();
  victim.child.kill('SIGCONT');
  send(victim.child, 'write');
  await steps.next('the outcome of the stale write', (worker) => worker === victim);
  await sample?.();
  send(successor.child, 'write');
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
  const steps = new Steps();
  const onMessage = (worker: Worker, message: WorkerMessage): void => {
    if (message.type === 'done') done.push(message);
    else if (message.type === 'refused') rejected++;
    else if (message.type === 'failed')
      failures.set(message.message, (failures.get(message.message) ?? 0) + 1);
    steps.receive(worker, message);
  };
  try {
    for (let i = 0; i < PROCESSES; i++) {
      const name = `${guarded ? 'g' : 'c'}${i}`;
      workers.push(
        start({ address: resource.address, backendUrl, name, ttlMs: TTL_MS }, name, onMessage),
      );
    }
    await steps.next('the first write', (_, { type }) => type === 'done');
    const begun = performance.now();
    let stopped = 0;
    while (performance.now() - begun < durationMs) {
      await pauseHolder(steps, done, resource);
      stopped++;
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

function send(child: ChildProcess, command: Command): void {
  if (child.connected) child.send(command, () => {});
}

/** Asks the workers to stop, so that no write is interrupted, and kills any that don't. */
async function stopAll(workers: readonly Worker[]): Promise<void> {
  await Promise.all(
    workers.map(async ({ child }) => {
      if (child.exitCode !== null || child.signalCode !== null) return;
      const ended = once(child, 'exit');
      child.kill('SIGCONT');
      send(child, 'stop');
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
  { sample }: RunningResource,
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
    sample ? overwritten.has(operation) : !kept.has(operation),
  );
  return { 'stale effects': stale, 'lost acknowledged effects': lost.length };
}
