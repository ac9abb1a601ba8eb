/** A client process of `bench postgres`. It runs each load that it is sent, and answers with its samples. */
import { setTimeout as pause } from 'node:timers/promises';
import { DESIGNS, type Design, type Locks } from './designs.ts';

export const CLIENT_PROGRAM: string = import.meta.url;

export interface Work {
  readonly atOnce?: number;
  /** All tasks want the same lock. */
  readonly isContended?: boolean;
  readonly holdMs?: number;
  /** Each cycle connects and closes. */
  readonly isCold?: boolean;
}

export interface Load extends Work {
  readonly design: Design;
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

async function cycle(locks: Locks, name: string, holdMs = 0): Promise<Sample> {
  const askedMs = machineMs();
  const release = await locks.take(name);
  const grantedMs = machineMs();
  if (holdMs > 0) await pause(holdMs);
  const releasedMs = machineMs();
  await release();
  return { pid: process.pid, askedMs, grantedMs, releasedMs };
}

async function run({
  design,
  url,
  untilMs,
  atOnce = 1,
  isContended,
  holdMs,
  isCold,
}: Load): Promise<Sample[]> {
  const kept = isCold ? undefined : await DESIGNS[design](url);
  const samples: Sample[] = [];
  const repeat = async (task: number): Promise<void> => {
    // Mixes the tasks of all processes in the queue.
    if (isContended) await pause(task * 4);
    while (machineMs() < untilMs) {
      const locks = kept ?? (await DESIGNS[design](url));
      samples.push(await cycle(locks, isContended ? 'one' : `${process.pid}/${task}`, holdMs));
      if (!kept) await locks.close();
    }
  };
  await Promise.all(Array.from({ length: atOnce }, (_, task) => repeat(task)));
  await kept?.close();
  return samples;
}

if (process.argv[1] === import.meta.filename) {
  process.on('message', async (load: string) => process.send!(await run(JSON.parse(load))));
  process.on('disconnect', () => process.exit());
  process.send!('ready');
}
