/**
 * Simulates power failures, using a store in an ext4 image on a loop device. We pause the process
 * under load and copy the image, which only contains what reached the "disk". The mounted copy must
 * have every write that was acknowledged before copying began.
 *
 * There are two controls. The first writes two files just before the failure, and only the synced
 * file may survive, which shows that the simulation works. The second makes `fdatasync` a no-op,
 * and must lose data under the same load.
 */
import { type SpawnSyncReturns, spawnSync } from 'node:child_process';
import {
  closeSync,
  existsSync,
  fsyncSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import { bundled } from '../../../scripts/bundled.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import type { Script } from './durability/child.ts';
import { start, strace, verify } from './durability/supervisor.ts';

const IMAGE_BYTES = 96 * 2 ** 20;

export const experiment: Experiment = {
  about: 'acknowledged writes survive a simulated power failure under load (needs root)',
  needs: { 'mkfs.ext4': 'e2fsprogs', losetup: 'mount', strace: 'strace' },
  run,
};

interface Tally {
  cuts: number;
  acknowledged: number;
  lost: number;
  reused: number;
  refused: number;
  syncedFound: number;
  unsyncedFound: number;
}

function newTally(): Tally {
  return {
    cuts: 0,
    acknowledged: 0,
    lost: 0,
    reused: 0,
    refused: 0,
    syncedFound: 0,
    unsyncedFound: 0,
  };
}

async function run(context: Context): Promise<Report> {
  if (process.getuid?.() !== 0) throw new Error('a loop device needs root');
  const random = seededRandom(context.seed);
  const cuts = Number(context.options.cuts ?? (context.long ? 200 : 4));
  const program = bundled('test/experiments/nothing-lost/durability/child.ts');
  const tally = newTally();
  for (let i = 0; i < cuts; i++) {
    await cut(context, { program, prefix: [], afterMs: random.integer(150, 900) }, tally);
    if (i % 10 === 9) context.log(`  ${i + 1} cuts, ${tally.lost} lost`);
  }
  const control = newTally();
  for (let i = 0; i < (context.long ? 8 : 3); i++) {
    const prefix = strace('fdatasync', 'retval=0');
    await cut(context, { program, prefix, afterMs: random.integer(300, 900) }, control);
  }
  const controlHolds = tally.syncedFound === cuts && tally.unsyncedFound < cuts;
  const ok =
    tally.lost === 0 &&
    tally.reused === 0 &&
    tally.refused === 0 &&
    controlHolds &&
    control.lost > 0;
  return {
    ok,
    results: {
      cuts: tally.cuts,
      'acknowledged writes': tally.acknowledged,
      'acknowledged writes lost': tally.lost,
      'revisions reused': tally.reused,
      'stores refused': tally.refused,
      'synced files in the copy': tally.syncedFound,
      'files written without sync in the copy': tally.unsyncedFound,
    },
    control: {
      what: 'fdatasync does nothing',
      cuts: control.cuts,
      acknowledged: control.acknowledged,
      lost: control.lost,
      'stores refused': control.refused,
      broke: control.lost > 0,
    },
  };
}

function must(command: string, ...args: string[]): SpawnSyncReturns<string> {
  const ran = spawnSync(command, args, { encoding: 'utf8' });
  if (ran.status !== 0) throw new Error(`${command} ${args.join(' ')}: ${ran.stderr}`);
  return ran;
}

interface Load {
  /** The process under test, and the command that wraps it. */
  readonly program: string;
  readonly prefix: readonly string[];
  /** The time from the first acknowledged write to the power failure. */
  readonly afterMs: number;
}

/**
 * Runs the workload on a new disk image, simulates a power failure, and verifies the copied image.
 */
async function cut(context: Context, load: Load, tally: Tally): Promise<void> {
  const image = join(context.scratch, 'disk.img');
  const copy = join(context.scratch, 'crash.img');
  const disk = join(context.scratch, 'disk');
  const crash = join(context.scratch, 'crash');
  mkdirSync(disk, { recursive: true });
  mkdirSync(crash, { recursive: true });
  must('truncate', '-s', String(IMAGE_BYTES), image);
  must('mkfs.ext4', '-q', '-F', image);
  // Postpone ext4's periodic journal commit, because it could otherwise happen while we copy the
  // image.
  must('mount', '-o', 'loop,commit=300', image, disk);
  try {
    const acknowledged = await runLoad(disk, load, () =>
      must('cp', '--sparse=always', image, copy),
    );
    must('mount', '-o', 'loop', copy, crash);
    try {
      if (isComplete(join(crash, 'synced'))) tally.syncedFound++;
      if (isComplete(join(crash, 'unsynced'))) tally.unsyncedFound++;
      const verdict = await verify(join(crash, 'store'), acknowledged);
      tally.cuts++;
      tally.acknowledged += acknowledged.size;
      tally.lost += verdict.lost;
      tally.reused += verdict.reused;
      if (verdict.refused !== undefined) {
        tally.refused++;
        context.log(`  ${verdict.refused.slice(0, 100)}`);
      }
    } finally {
      must('umount', crash);
    }
  } finally {
    must('umount', disk);
    rmSync(image, { force: true });
    rmSync(copy, { force: true });
  }
}

/**
 * Runs the workload, pauses it, and copies the image. Returns the writes that were acknowledged
 * before the copy.
 */
async function runLoad(
  disk: string,
  { program, prefix, afterMs }: Load,
  copy: () => void,
): Promise<ReadonlyMap<number, number>> {
  const script: Script = {
    path: join(disk, 'store'),
    from: 0,
    count: 1_000_000,
    outstanding: 16,
    ack: 'after',
    valueBytes: 100,
    // Small enough for several checkpoints in each run.
    options: { checkpointEveryBytes: 2 ** 18 },
  };
  const running = start(program, script, prefix);
  try {
    while (running.acknowledged.size === 0 && running.child.exitCode === null) await pause(5);
    // Sync this file early, because syncing it also flushes other files, which could hide a missing
    // sync.
    touch(join(disk, 'synced'), true);
    await pause(afterMs);
    touch(join(disk, 'unsynced'), false);
    running.signal('SIGSTOP');
    await waitUntilStopped(running.child.pid!);
    const before = new Map(running.acknowledged);
    copy();
    if (before.size === 0) throw new Error('the load acknowledged nothing');
    return before;
  } finally {
    running.signal('SIGKILL');
    await running.finished;
  }
}

/**
 * Waits until no thread in the process group is running or waiting for the disk. A thread that's
 * inside a write or sync only stops when that call returns, and copying before then would mix two
 * points in time, which a real power failure can't do. We don't wait for the "stopped" state,
 * because idle threads stay asleep when strace is stopped.
 */
async function waitUntilStopped(group: number): Promise<void> {
  const giveUpAt = performance.now() + STOP_MS_MAX;
  while (threadStates(group).some((state) => state === 'R' || state === 'D')) {
    if (performance.now() > giveUpAt)
      throw new Error(`the load did not stop within ${STOP_MS_MAX / 1_000} s`);
    await pause(2);
  }
}

function threadStates(group: number): string[] {
  const states: string[] = [];
  for (const pid of readdirSync('/proc').filter((name) => /^\d+$/.test(name))) {
    try {
      if (fieldsOf(`/proc/${pid}/stat`)[2] !== String(group)) continue;
      for (const task of readdirSync(`/proc/${pid}/task`)) {
        states.push(fieldsOf(`/proc/${pid}/task/${task}/stat`)[0]!);
      }
    } catch {
      // The thread exited while we were reading its state.
    }
  }
  return states;
}

/**
 * Returns the fields after the program name, which may contain any character: state, parent, group,
 * and so on.
 */
function fieldsOf(path: string): string[] {
  const line = readFileSync(path, 'utf8');
  return line.slice(line.lastIndexOf(')') + 2).split(' ');
}

const TOUCHED_BYTES = 100;

/**
 * Checks the file's size too, because syncing another file may have persisted just this file's
 * name.
 */
function isComplete(path: string): boolean {
  return existsSync(path) && statSync(path).size === TOUCHED_BYTES;
}

function touch(path: string, sync: boolean): void {
  const fd = openSync(path, 'w');
  writeSync(fd, 'x'.repeat(TOUCHED_BYTES));
  if (sync) fsyncSync(fd);
  closeSync(fd);
}

const STOP_MS_MAX = 10_000;
