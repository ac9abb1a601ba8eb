/** A benchmark client process. It runs each workload it receives and sends back its samples. */
import { setTimeout as pause } from 'node:timers/promises';
import { connect, type LockClient } from '../../packages/holdfast/src/client/client.ts';

export interface Locks {
  /** Runs `hold` under the lock. */
  run(name: string, hold: () => Promise<void>): Promise<unknown>;
  close(): Promise<void>;
}

type Designs = Readonly<Record<string, (url: string) => Promise<Locks>>>;

export interface Workload {
  readonly atOnce?: number;
  /** Whether all tasks compete for the same lock. */
  readonly isContended?: boolean;
  readonly holdMs?: number;
  /** How long a task waits between releasing the lock and requesting it again. */
  readonly pauseMs?: number;
}

export interface Load extends Workload {
  readonly design: string;
  readonly url: string;
  /** When to stop, according to `machineMs`. */
  readonly untilMs: number;
  /**
   * Lets a warm-up stop early, once this process has completed `cycles` and `fromMs` has passed.
   */
  readonly enough?: { readonly cycles: number; readonly fromMs: number };
}

export interface Sample {
  readonly pid: number;
  readonly askedMs: number;
  readonly grantedMs: number;
  readonly releasedMs: number;
}

/** A monotonic clock that's the same for every process on this machine. */
export const machineMs = (): number => Number(process.hrtime.bigint()) / 1e6;

export async function holdfast(url: string): Promise<Locks> {
  return locksOf(await connect(url, { log: () => {} }));
}

export function locksOf(client: LockClient): Locks {
  return {
    run: (name, hold) => client.withLock(name, hold),
    close: () => client.close(),
  };
}

/**
 * Adapts a library with separate acquire and release calls. `take` returns the release function.
 */
export function runWith(take: (name: string) => Promise<() => Promise<unknown>>): Locks['run'] {
  return async (name, hold) => {
    const release = await take(name);
    await hold();
    await release();
  };
}

async function cycle(locks: Locks, name: string, holdMs = 0): Promise<Sample> {
  const sample = { pid: process.pid, askedMs: machineMs(), grantedMs: 0, releasedMs: 0 };
  await locks.run(name, async () => {
    sample.grantedMs = machineMs();
    if (holdMs > 0) await pause(holdMs);
    sample.releasedMs = machineMs();
  });
  return sample;
}

async function run(
  designs: Designs,
  { design, url, untilMs, enough, atOnce = 1, isContended, holdMs, pauseMs }: Load,
): Promise<Sample[]> {
  const locks = await designs[design]!(url);
  const samples: Sample[] = [];
  const isWarm = () => enough && samples.length >= enough.cycles && machineMs() >= enough.fromMs;
  const repeat = async (task: number): Promise<void> => {
    // Stagger the tasks, so that the queue interleaves waiters from different processes.
    if (isContended) await pause(task * 4);
    while (machineMs() < untilMs && !isWarm()) {
      samples.push(await cycle(locks, isContended ? 'one' : `${process.pid}/${task}`, holdMs));
      if (pauseMs) await pause(pauseMs);
    }
  };
  await Promise.all(Array.from({ length: atOnce }, (_, task) => repeat(task)));
  await locks.close();
  return enough ? [] : samples;
}

export function serveLoads(designs: Designs): void {
  process.on('message', async (load: string) =>
    process.send!(await run(designs, JSON.parse(load))),
  );
  process.on('disconnect', () => process.exit());
  process.send!('ready');
}
