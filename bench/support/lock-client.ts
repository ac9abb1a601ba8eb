/** A client process of a benchmark. It runs each load that it is sent, and answers with its samples. */
import { setTimeout as pause } from 'node:timers/promises';
import { type Client, connect } from '../../src/client/client.ts';

export interface Locks {
  /** Returns the function that releases the lock. */
  take(name: string): Promise<() => Promise<unknown>>;
  close(): Promise<void>;
}

type Designs = Readonly<Record<string, (url: string) => Promise<Locks>>>;

export interface Work {
  readonly atOnce?: number;
  /** All tasks want the same lock. */
  readonly isContended?: boolean;
  readonly holdMs?: number;
  /** Between a release and the next request of the task. */
  readonly pauseMs?: number;
  /** Each cycle connects and closes. */
  readonly isCold?: boolean;
}

export interface Load extends Work {
  readonly design: string;
  readonly url: string;
  /** By `machineMs`. */
  readonly untilMs: number;
}

export interface Sample {
  readonly pid: number;
  readonly askedMs: number;
  readonly grantedMs: number;
  readonly releasedMs: number;
}

/** The same for all processes of a machine. */
export const machineMs = (): number => Number(process.hrtime.bigint()) / 1e6;

export async function holdfast(url: string): Promise<Locks> {
  return locksOf(await connect(url, { log: () => {} }));
}

export function locksOf(client: Client): Locks {
  return {
    async take(name) {
      const grant = await client.lock(name).acquire();
      return () => grant.release();
    },
    close: () => client.close(),
  };
}

async function cycle(locks: Locks, name: string, holdMs = 0): Promise<Sample> {
  const askedMs = machineMs();
  const release = await locks.take(name);
  const grantedMs = machineMs();
  if (holdMs > 0) await pause(holdMs);
  const releasedMs = machineMs();
  await release();
  return { pid: process.pid, askedMs, grantedMs, releasedMs };
}

async function run(
  designs: Designs,
  { design, url, untilMs, atOnce = 1, isContended, holdMs, pauseMs, isCold }: Load,
): Promise<Sample[]> {
  const kept = isCold ? undefined : await designs[design]!(url);
  const samples: Sample[] = [];
  const repeat = async (task: number): Promise<void> => {
    // Mixes the tasks of all processes in the queue.
    if (isContended) await pause(task * 4);
    while (machineMs() < untilMs) {
      const locks = kept ?? (await designs[design]!(url));
      samples.push(await cycle(locks, isContended ? 'one' : `${process.pid}/${task}`, holdMs));
      if (!kept) await locks.close();
      if (pauseMs) await pause(pauseMs);
    }
  };
  await Promise.all(Array.from({ length: atOnce }, (_, task) => repeat(task)));
  await kept?.close();
  return samples;
}

export function serveLoads(designs: Designs): void {
  process.on('message', async (load: string) =>
    process.send!(await run(designs, JSON.parse(load))),
  );
  process.on('disconnect', () => process.exit());
  process.send!('ready');
}
