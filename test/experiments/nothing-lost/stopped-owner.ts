/**
 * Pauses a store's owner at each system call. Another process takes over and writes, and then the
 * old owner resumes where it left off. Writes acknowledged by either process must survive. The old
 * owner also got the store through a takeover, so some pauses happen before its first batch.
 *
 * The control never checks whether it still owns the store, and must lose acknowledged writes.
 */
import { readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { LocksWriter, SMALL_SEGMENT_BYTES, type WriterOptions } from '#support/locks-writer.ts';
import { ownerOf } from '../../../packages/holdfast/src/storage/file/owner.ts';
import { bundled } from '../../../scripts/bundled.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import type { Script } from './durability/child.ts';
import { inParallel } from './durability/in-parallel.ts';
import { type Running, start, strace, verify } from './durability/supervisor.ts';

const CALLS = ['pwrite64', 'fdatasync', 'fsync', 'rename', 'unlink', 'symlink'] as const;
/**
 * Files that we target separately. strace counts calls per thread, so otherwise we'd only hit the
 * calls of the busiest thread.
 */
const FILES = ['draft-checkpoint-2', 'draft-journal-2-0', 'journal-2-1', 'journal-2-2'];
const PUTS = 5;
const CHECKS = 4;
/** Node.js starts more threads than this, so a process with fewer is still starting up. */
const THREADS_MIN = 5;
const SIZES: WriterOptions = {
  segmentBytes: SMALL_SEGMENT_BYTES,
  checkpointEveryBytes: 2 ** 13,
};

export const experiment: Experiment = {
  about: "acknowledged writes survive when a store's owner is paused, replaced, and then resumed",
  needs: { strace: 'strace' },
  run,
};

interface Point {
  readonly call: string;
  readonly index: number;
  readonly file?: string;
}

interface Tally {
  stops: number;
  acknowledged: number;
  late: number;
  lost: number;
  reused: number;
  refused: number;
}

function newTally(): Tally {
  return { stops: 0, acknowledged: 0, late: 0, lost: 0, reused: 0, refused: 0 };
}

async function run(context: Context): Promise<Report> {
  const takeoverTest = new TakeoverTest(context);
  const tally = newTally();
  const series: Omit<Point, 'index'>[] = CALLS.map((call) => ({ call }));
  if (context.long) {
    for (const file of FILES) series.push({ call: 'pwrite64', file }, { call: 'fdatasync', file });
  }
  await inParallel(series, async (one) => {
    const stride = context.long ? 1 : 3;
    for (let index = 1; await takeoverTest.stop({ ...one, index }, false, tally); index += stride);
    context.log(`${one.call} ${one.file ?? ''}: ${tally.stops} stops so far, ${tally.lost} lost`);
  });
  const control = newTally();
  for (const index of [4, 6]) {
    await takeoverTest.stop({ call: 'pwrite64', file: 'journal-2-1', index }, true, control);
  }
  return {
    ok: tally.stops > 10 && tally.lost + tally.reused + tally.refused === 0 && control.lost > 0,
    results: {
      'stops of an owner': tally.stops,
      'acknowledged writes': tally.acknowledged,
      'acknowledged by the stopped owner after the takeover': tally.late,
      'acknowledged writes lost': tally.lost,
      'revisions reused': tally.reused,
      'stores refused': tally.refused,
    },
    control: {
      what: 'an owner that never checks whether it was replaced',
      lost: control.lost,
      broke: control.lost > 0,
    },
  };
}

class TakeoverTest {
  readonly #context: Context;
  readonly #program: string;
  #runs = 0;

  constructor(context: Context) {
    this.#context = context;
    this.#program = bundled('test/experiments/nothing-lost/durability/child.ts');
  }

  /**
   * Runs three owners in succession, and pauses the second. Returns false if it finished before
   * reaching `point`.
   */
  async stop(point: Point, ignoresTakeover: boolean, tally: Tally): Promise<boolean> {
    const path = join(this.#context.scratch, `store-${this.#runs++}`);
    const acknowledged = new Map<number, number>();
    const first = await LocksWriter.open(path, SIZES);
    await putAll(first, 0, acknowledged);
    const second = this.#start(path, point, ownerOf(path)!.socket, ignoresTakeover);
    const isStopped = await hasStopped(second);
    const unresponsiveSocket = ownerOf(path)!.socket;
    const third = await LocksWriter.open(path, {
      ...SIZES,
      unresponsiveSocket,
    });
    await putAll(third, 10_000, acknowledged);
    const before = second.acknowledged.size;
    // Keep sending SIGCONT, because strace may miss a signal that arrives while it's stopping other
    // threads.
    const waking = setInterval(() => second.signal('SIGCONT'), 20);
    // The new owner keeps writing, including checkpoints, while the old owner resumes.
    await putAll(third, 20_000, acknowledged, 40);
    await second.finished;
    clearInterval(waking);
    for (const [index, revision] of second.acknowledged) acknowledged.set(index, revision);
    await first.close();
    await third.close();
    const verdict = await verify(path, acknowledged);
    tally.stops += isStopped ? 1 : 0;
    tally.acknowledged += acknowledged.size;
    tally.late += second.acknowledged.size - before;
    tally.lost += verdict.lost;
    tally.reused += verdict.reused;
    if (verdict.refused !== undefined) tally.refused++;
    if (!ignoresTakeover && (verdict.refused !== undefined || verdict.lost + verdict.reused > 0)) {
      this.#context.log(`  ${Object.values(point).join(' ')}: ${JSON.stringify(verdict)}`);
    }
    rmSync(path, { recursive: true, force: true });
    return isStopped;
  }

  #start(
    path: string,
    { call, index, file }: Point,
    unresponsiveSocket: string,
    ignoresTakeover: boolean,
  ): Running {
    const script: Script = {
      path,
      from: 100,
      count: this.#context.long ? 100 : 30,
      outstanding: 2,
      ack: 'after',
      valueBytes: 200,
      ignoresTakeover,
      options: {
        ...SIZES,
        unresponsiveSocket,
        syncThread: index % 2 === 0 ? 'main' : 'pool',
      },
    };
    const only = file && join(path, file);
    return start(this.#program, script, strace(call, `signal=STOP:when=${index}`, only));
  }
}

async function putAll(
  backend: LocksWriter,
  from: number,
  acknowledged: Map<number, number>,
  count = PUTS,
): Promise<void> {
  for (let index = from; index < from + count; index++) {
    acknowledged.set(index, await backend.write(`key/${index}`, 'x'.repeat(200)));
  }
}

/** Waits until the process is paused or has exited, and returns true if it's paused. */
async function hasStopped({ child }: Running): Promise<boolean> {
  // strace briefly stops each thread at every system call, so it takes several checks in a row to
  // be sure that the process is really paused.
  for (let checks = 0; child.exitCode === null && child.signalCode === null;) {
    checks = isStopped(child.pid!) ? checks + 1 : 0;
    if (checks === CHECKS) return true;
    await pause(3);
  }
  return false;
}

/** Returns whether a signal has stopped the process that strace started. */
function isStopped(strace: number): boolean {
  try {
    const children = readFileSync(`/proc/${strace}/task/${strace}/children`, 'utf8').split(' ');
    const [child = ''] = children;
    const threads = readdirSync(`/proc/${child}/task`);
    const states = threads.map((thread) => stateOf(`/proc/${child}/task/${thread}/stat`));
    return states.length >= THREADS_MIN && states.every((state) => state === 'T' || state === 't');
  } catch {
    // The process hasn't started yet, or has already exited.
    return false;
  }
}

function stateOf(path: string): string {
  const line = readFileSync(path, 'utf8');
  return line.charAt(line.lastIndexOf(')') + 2);
}
