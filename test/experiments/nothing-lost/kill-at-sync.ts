/**
 * Kills the process at every write, sync, rename, link, and unlink in a scripted workload. It then
 * reopens the store and checks that every acknowledged write survived.
 *
 * The workload takes over from a live owner, writes checkpoints, and switches segments. The
 * previous owner writes once more after each kill. A long run covers syncs on both the main thread
 * and a separate thread.
 *
 * The control acknowledges before writing, and must lose data.
 */
import { mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { LocksWriter, SMALL_SEGMENT_BYTES, type WriterOptions } from '#support/locks-writer.ts';
import type { SyncThread } from '../../../packages/holdfast/src/storage/file/journal/sync-policy.ts';
import { ownerOf } from '../../../packages/holdfast/src/storage/file/owner.ts';
import { bundled } from '../../../scripts/bundled.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import type { Script } from './durability/child.ts';
import { inParallel } from './durability/in-parallel.ts';
import { type RunResult, start, strace, verify } from './durability/supervisor.ts';

const CALLS = [
  'pwrite64',
  'fdatasync',
  'fsync',
  'rename',
  'symlink',
  'unlink',
  'ftruncate',
  'mkdir',
] as const;
const SYNC_THREADS: readonly SyncThread[] = ['pool', 'main'];
/**
 * System calls that the thread pool makes, and the files it makes them on. We target these
 * separately, because the main thread would otherwise reach each call number first.
 */
const POOL_CALLS = ['pwrite64', 'fdatasync'] as const;
const POOL_FILES = [
  'draft-checkpoint-2',
  'draft-journal-2-0',
  'draft-journal-2-2',
  'draft-journal-2-3',
];
/**
 * How many puts the previous owner makes before the takeover, and the index of its one put
 * afterward.
 */
const FORMER_PUTS = 5;
const LATE_PUT = 1_000_000;

/**
 * Small enough that a few hundred transactions switch segments and write checkpoints many times.
 */
const SIZES: WriterOptions = {
  segmentBytes: SMALL_SEGMENT_BYTES,
  checkpointEveryBytes: 2 ** 14,
};

interface Point {
  readonly call: string;
  readonly index: number;
  readonly syncThread: SyncThread;
  /** If set, only system calls on this file are counted. */
  readonly file?: string;
}

interface Tally {
  kills: number;
  acknowledged: number;
  lost: number;
  reused: number;
  refused: number;
}

function newTally(): Tally {
  return { kills: 0, acknowledged: 0, lost: 0, reused: 0, refused: 0 };
}

export const experiment: Experiment = {
  about: 'acknowledged writes survive when the process is killed at any write or sync',
  needs: { strace: 'strace' },
  run,
};

async function run(context: Context): Promise<Report> {
  const transactions = Number(context.options.transactions ?? (context.long ? 500 : 8));
  const killTest = new KillTest(context, transactions);
  const takeovers = newTally();
  const everywhere = SYNC_THREADS.flatMap((syncThread) => [
    ...CALLS.map((call) => ({ call, syncThread })),
    ...POOL_FILES.flatMap((file) => POOL_CALLS.map((call) => ({ call, syncThread, file }))),
  ]);
  const once = CALLS.map((call, i) => ({ call, syncThread: SYNC_THREADS[i % 2]! }));
  const series = context.long ? everywhere : once;
  await inParallel(series, async (one) => {
    const kills = await killTest.killAtEach(one, (point) =>
      killTest.takeOver(point, 'after', takeovers),
    );
    context.log(`${one.call} ${'file' in one ? one.file : ''} ${one.syncThread}: ${kills} kills`);
  });
  const creation = newTally();
  const calls = context.long ? CALLS : (['pwrite64', 'fsync', 'rename'] as const);
  await inParallel(calls, async (call) => {
    await killTest.killAtEach({ call, syncThread: 'main' }, (point) =>
      killTest.create(point, creation),
    );
  });
  const control = newTally();
  for (const index of [2, 3]) {
    const point: Point = { call: 'pwrite64', index, syncThread: 'main', file: 'journal-2-1' };
    await killTest.takeOver(point, 'early', control);
  }
  const all = [takeovers, creation];
  const sum = (name: keyof Tally): number => all.reduce((total, one) => total + one[name], 0);
  const isRight = sum('lost') + sum('reused') + sum('refused') === 0;
  return {
    ok: isRight && takeovers.kills > 10 && creation.kills > 5 && control.lost > 0,
    results: {
      transactions,
      'kills of an owner': takeovers.kills,
      'kills during the creation of a store': creation.kills,
      'acknowledged writes checked': sum('acknowledged'),
      'acknowledged writes lost': sum('lost'),
      'revisions reused': sum('reused'),
      'stores refused': sum('refused'),
    },
    control: {
      what: 'acknowledges before the write',
      kills: control.kills,
      acknowledged: control.acknowledged,
      lost: control.lost,
      broke: control.lost > 0,
    },
  };
}

class KillTest {
  readonly #context: Context;
  readonly #transactions: number;
  readonly #program: string;
  #runs = 0;

  constructor(context: Context, transactions: number) {
    this.#context = context;
    this.#transactions = transactions;
    this.#program = bundled('test/experiments/nothing-lost/durability/child.ts');
  }

  /**
   * Kills the process at its first system call, then at its second, and so on, until the script
   * completes. Returns the number of kills. A short run skips most calls after the tenth, because a
   * new store spends them writing zeros.
   */
  async killAtEach(
    one: Omit<Point, 'index'>,
    attempt: (point: Point) => Promise<boolean>,
  ): Promise<number> {
    const step = this.#context.long ? 1 : 7;
    let kills = 0;
    for (let index = 1; ; index += index < 10 ? 1 : step) {
      if (!(await attempt({ ...one, index }))) return kills;
      if (++kills % 50 === 0) this.#context.log(`  ${one.call} ${one.syncThread}: ${kills} kills`);
    }
  }

  /**
   * Starts a process that takes over our store, and kills it at `point`. Returns false if its
   * script completed first.
   */
  async takeOver(point: Point, ack: Script['ack'], tally: Tally): Promise<boolean> {
    const path = this.#directory();
    const former = await LocksWriter.open(path, SIZES);
    const acknowledged = new Map<number, number>();
    for (let i = 0; i < FORMER_PUTS; i++) acknowledged.set(i, await former.write(`key/${i}`));
    const ran = await this.#run(path, point, { ack, unresponsiveSocket: ownerOf(path)!.socket });
    for (const [index, revision] of ran.acknowledged) acknowledged.set(index, revision);
    // This write can succeed, because we still own the store if the other process was killed before
    // it took over.
    const late = await former.write(`key/${LATE_PUT}`).catch(() => undefined);
    if (late !== undefined) acknowledged.set(LATE_PUT, late);
    await former.close();
    await this.#verify(path, point, acknowledged, tally);
    return countKill(ran, tally);
  }

  /** Kills a process while it creates a store. Returns false if the script completed. */
  async create(point: Point, tally: Tally): Promise<boolean> {
    const path = this.#directory();
    const ran = await this.#run(path, point, { ack: 'after' });
    // The next process to open a half-created store must finish creating it.
    const opened = await LocksWriter.open(path).catch((error: Error) => error);
    if (opened instanceof Error) this.#context.log(opened.message);
    else await opened.close();
    await this.#verify(path, point, ran.acknowledged, tally);
    return countKill(ran, tally);
  }

  #run(
    path: string,
    { call, index, syncThread, file }: Point,
    { ack, unresponsiveSocket }: { ack: Script['ack']; unresponsiveSocket?: string },
  ): Promise<RunResult> {
    const script: Script = {
      path,
      from: FORMER_PUTS,
      count: unresponsiveSocket ? this.#transactions : 2,
      outstanding: 4,
      ack,
      valueBytes: 60,
      options: { ...SIZES, syncThread, ...(unresponsiveSocket ? { unresponsiveSocket } : {}) },
    };
    const only = file && join(path, file);
    const prefix = strace(call, `signal=KILL:when=${index}`, only);
    return start(this.#program, script, prefix).finished;
  }

  async #verify(
    path: string,
    { call, index, syncThread, file = '' }: Point,
    acknowledged: ReadonlyMap<number, number>,
    tally: Tally,
  ): Promise<void> {
    const verdict = await verify(path, acknowledged);
    tally.acknowledged += acknowledged.size;
    tally.lost += verdict.lost;
    tally.reused += verdict.reused;
    if (verdict.refused !== undefined) tally.refused++;
    if (verdict.refused !== undefined || verdict.lost + verdict.reused > 0) {
      const { lost, reused, refused = '' } = verdict;
      this.#context.log(
        `  ${call} ${file} ${index} ${syncThread}: ${lost} lost, ${reused} reused ${refused}`,
      );
    }
    rmSync(path, { recursive: true, force: true });
  }

  #directory(): string {
    const path = join(this.#context.scratch, `store-${this.#runs++}`);
    mkdirSync(path, { mode: 0o700 });
    return path;
  }
}

/** Returns whether the process was killed. Throws if it crashed by itself. */
function countKill({ ended, signal, stderr }: RunResult, tally: Tally): boolean {
  if (ended) return false;
  if (signal !== 'SIGKILL') throw new Error(`the process ended without a kill: ${stderr}`);
  tally.kills++;
  return true;
}
