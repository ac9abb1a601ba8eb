/**
 * Fills a small disk while another program grabs the last free bytes. Puts must be rejected, while
 * deletes, releases, and renewals keep working. The process is repeatedly killed and
 * restarted, or paused until another process takes over. Once space is available, puts must work
 * without a restart, and nothing may be lost.
 *
 * The control removes the store's reserved disk space, which must make the store stop working.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import {
  closeSync,
  mkdirSync,
  openSync,
  readdirSync,
  rmSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as pause } from 'node:timers/promises';
import { LocksWriter } from '#support/locks-writer.ts';
import { type Random, seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import { isNoSpace } from '../../../packages/holdfast/src/storage/file/errors.ts';
import { segmentsIn } from '../../../packages/holdfast/src/storage/file/files.ts';
import { ownerOf } from '../../../packages/holdfast/src/storage/file/owner.ts';
import { bundled } from '../../../scripts/bundled.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import type { Command, Counts, Workload } from './durability/full-disk-load.ts';

const DISK_MIB = 64;
const KINDS = ['tmpfs', 'ext4'] as const;
type Kind = (typeof KINDS)[number];
/** We consider the process hung if one command takes longer than this. */
const COMMAND_MS_MAX = 90_000;
/** The length of a round. The process is killed or paused at a random time in each one. */
const ROUND_MS = 1_500;
/** How long a paused process gets to run after it was replaced, before we kill it. */
const CONTINUED_MS = 200;
const DELETES_MIN = 500;

export const experiment: Experiment = {
  about:
    'on a full disk, puts are rejected, other operations work, and nothing is lost (needs root)',
  needs: { 'mkfs.ext4': 'e2fsprogs', losetup: 'mount' },
  run,
};

async function run(context: Context): Promise<Report> {
  if (process.getuid?.() !== 0) throw new Error('mounting a small disk needs root');
  const program = bundled('test/experiments/nothing-lost/durability/full-disk-load.ts');
  const results: Record<string, number> = {};
  let isRight = true;
  for (const kind of KINDS) {
    const disk = mountDisk(context, kind);
    const counts = await new Trial(context, program, { disk, kind }).run();
    isRight &&=
      counts.lost === 0 && counts.deletes! >= DELETES_MIN && counts['puts afterward'] === 100;
    isRight &&=
      counts['takeovers on the full disk']! > 0 && counts['times that the disk was full']! > 0;
    isRight &&= kind === 'ext4' || counts['segments of the journal used']! > 1;
    for (const [name, count] of Object.entries(counts)) results[`${kind}: ${name}`] = count;
  }
  const control = await withoutReserve(context, program);
  return { ok: isRight && control.broke === true, results, control };
}

function must(command: string, ...args: string[]): void {
  const ran = spawnSync(command, args, { encoding: 'utf8' });
  if (ran.status !== 0) throw new Error(`${command} ${args.join(' ')}: ${ran.stderr}`);
}

let disks = 0;

function mountDisk(context: Context, kind: Kind): string {
  const disk = join(context.scratch, `disk-${disks++}`);
  mkdirSync(disk);
  const size = kind === 'tmpfs' ? DISK_MIB : 2 * DISK_MIB;
  must('mount', '-t', 'tmpfs', '-o', `size=${size}m,mode=700`, 'holdfast', disk);
  // Unmount lazily, because a mount namespace that was created in the meantime may still be using
  // the image.
  context.cleanup(() => must('umount', '--lazy', disk));
  if (kind === 'tmpfs') return disk;
  const image = join(disk, 'image');
  const mounted = join(disk, 'mounted');
  mkdirSync(mounted);
  must('truncate', '-s', `${DISK_MIB}M`, image);
  must('mkfs.ext4', '-q', '-F', '-m', '0', image);
  must('mount', '-o', 'loop', image, mounted);
  context.cleanup(() => must('umount', mounted));
  return mounted;
}

/** Tests one store on one disk, and tracks which puts and deletes it has acknowledged. */
class Trial {
  readonly #context: Context;
  readonly #program: string;
  readonly #kind: Kind;
  readonly #random: Random;
  readonly #path: string;
  readonly #hog: DiskHog;
  readonly #put = new Set<number>();
  readonly #deleted = new Set<number>();
  /** Deletions of keys below this index were requested, but not necessarily acknowledged. */
  #deletionsEnd = 0;
  #takeovers = 0;
  #waits = 0;

  constructor(
    context: Context,
    program: string,
    { disk, kind }: { readonly disk: string; readonly kind: Kind },
  ) {
    this.#kind = kind;
    this.#context = context;
    this.#program = program;
    this.#random = seededRandom(context.seed);
    this.#path = join(disk, 'store');
    this.#hog = new DiskHog(join(disk, 'hog'));
  }

  async run(): Promise<Counts> {
    const kills = Number(this.#context.options.kills ?? (this.#context.long ? 60 : 6));
    const sums: Record<string, number> = {};
    let load = await this.#open();
    const { accepted: large } = await load.ask({ do: 'put-large' });
    const { next } = await load.ask({ do: 'fill', from: 0 });
    this.#hog.start();
    try {
      for (let i = 0; i <= kills; i++) {
        const from = this.#deletionsEnd;
        this.#deletionsEnd = Math.floor(((i + 1) * next!) / (kills + 2));
        const range = { from, to: this.#deletionsEnd };
        if (i === kills) add(sums, await load.ask({ do: 'work', ...range, ...this.#lastRound() }));
        else {
          void load.ask({ do: 'work', ...range, forMs: ROUND_MS });
          await pause(this.#random.integer(0, ROUND_MS));
          load = await this.#replace(load, i % 2 === 0);
        }
      }
      const segments = segmentsIn(this.#path).at(-1)!.number;
      this.#hog.stop();
      const { accepted } = await load.ask({ do: 'recover', from: next! + 1_000, count: 100 });
      await load.ask({ do: 'close' });
      return {
        'large puts until it was full': large!,
        'small puts until it was full': next!,
        'kills on the full disk': Math.floor(kills / 2),
        'takeovers on the full disk': this.#takeovers,
        'takeovers that had to wait': this.#waits,
        'times that the disk was full': this.#hog.fills,
        ...sums,
        deletes: this.#deleted.size,
        'segments of the journal used': segments,
        'puts afterward': accepted!,
        lost: await this.#countLost(),
      };
    } finally {
      this.#hog.stop();
      await load.kill();
    }
  }

  /**
   * Makes the last round long enough to fill the journal's first segment and keep writing after
   * that.
   */
  #lastRound(): Pick<Workload, 'forMs' | 'goal'> {
    if (this.#context.long) return { forMs: 30_000 };
    const segment = this.#kind === 'ext4' ? 1 : 2;
    return { forMs: COMMAND_MS_MAX / 2, goal: { deletes: DELETES_MIN, segment } };
  }

  async #replace(former: Load, isOnlyStopped: boolean): Promise<Load> {
    if (!isOnlyStopped) {
      await former.kill();
      return await this.#open();
    }
    former.signal('SIGSTOP');
    const next = await this.#open(ownerOf(this.#path)?.socket).catch((error: unknown) => {
      // The first takeover must succeed, using the store's reserved space. Later ones may have to
      // wait for the paused process to free some.
      if (this.#takeovers === 0) throw error;
      this.#waits++;
    });
    this.#takeovers++;
    former.signal('SIGCONT');
    await pause(CONTINUED_MS);
    await former.kill();
    return next ?? (await this.#open());
  }

  async #open(unresponsiveSocket?: string): Promise<Load> {
    const args = [this.#path, unresponsiveSocket ?? ''];
    return await Load.open(this.#program, args, (kind, index) => {
      (kind === 'p' ? this.#put : this.#deleted).add(index);
    });
  }

  async #readIndexes(): Promise<Set<number>> {
    await using store = await LocksWriter.open(this.#path);
    return new Set((await store.versions('key/')).keys());
  }

  async #countLost(): Promise<number> {
    const there = await this.#readIndexes();
    const isKept = (index: number): boolean => index >= this.#deletionsEnd;
    const gone = [...this.#put].filter((index) => isKept(index) && !there.has(index));
    const back = [...this.#deleted].filter((index) => there.has(index));
    return gone.length + back.length;
  }
}

function add(sums: Record<string, number>, counts: Counts): void {
  for (const [name, count] of Object.entries(counts)) sums[name] = (sums[name] ?? 0) + count;
}

/** Controls the child process that has the store open. */
class Load {
  readonly #child: ChildProcess;
  #onResponse: ((counts: Counts | Error) => void) | undefined;

  private constructor(
    program: string,
    args: readonly string[],
    onAck: (kind: string, index: number) => void,
  ) {
    this.#child = spawn(process.execPath, [program, ...args], {
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    this.#child.stdin!.on('error', () => {});
    createInterface({ input: this.#child.stdout! }).on('line', (line) => {
      const [kind, rest = ''] = [line.split(' ', 1)[0]!, line.slice(line.indexOf(' ') + 1)];
      if (kind === 'done') this.#onResponse?.(JSON.parse(rest) as Counts);
      else if (kind === 'e') this.#onResponse?.(new Error(rest));
      else onAck(kind, Number(rest));
    });
  }

  /** Starts the process, and rejects if it can't open the store. */
  static async open(
    program: string,
    args: readonly string[],
    onAck: (kind: string, index: number) => void,
  ): Promise<Load> {
    const load = new Load(program, args, onAck);
    await load.#next();
    return load;
  }

  ask(command: Command): Promise<Counts> {
    this.#child.stdin!.write(`${JSON.stringify(command)}\n`);
    const response = this.#next();
    // Avoid an unhandled rejection if the process is killed before it responds.
    response.catch(() => {});
    return response;
  }

  signal(name: 'SIGSTOP' | 'SIGCONT'): void {
    this.#child.kill(name);
  }

  async kill(): Promise<void> {
    this.#onResponse = undefined;
    if (this.#child.exitCode !== null || this.#child.signalCode !== null) return;
    const closed = new Promise((resolve) => this.#child.once('close', resolve));
    this.#child.kill('SIGKILL');
    await closed;
  }

  #next(): Promise<Counts> {
    return new Promise((resolve, reject) => {
      const alarm = setTimeout(
        () => reject(new Error(`the process didn't respond within ${COMMAND_MS_MAX / 1_000} s`)),
        COMMAND_MS_MAX,
      );
      this.#onResponse = (response) => {
        clearTimeout(alarm);
        if (response instanceof Error) reject(response);
        else resolve(response);
      };
    });
  }
}

/**
 * Simulates another program that fills the disk. It starts with a quarter of the disk, and then
 * takes every free byte, occasionally giving those back for a moment.
 */
class DiskHog {
  fills = 0;
  readonly #path: string;
  readonly #share: string;
  #timer: NodeJS.Timeout | undefined;
  #turns = 0;

  constructor(path: string) {
    this.#path = path;
    this.#share = `${path}-share`;
    writeFileSync(this.#share, new Uint8Array((DISK_MIB / 4) * 2 ** 20));
  }

  start(givesBack = true): void {
    this.#take();
    this.#timer = setInterval(() => {
      if (givesBack && ++this.#turns % 40 === 0) rmSync(this.#path, { force: true });
      else this.#take();
    }, 20);
  }

  stop(): void {
    clearInterval(this.#timer);
    rmSync(this.#path, { force: true });
    rmSync(this.#share, { force: true });
  }

  #take(): void {
    const fd = openSync(this.#path, 'a');
    try {
      for (const bytes of [2 ** 20, 4_096, 1]) {
        const chunk = new Uint8Array(bytes);
        while (writeSync(fd, chunk) === bytes);
      }
    } catch (error) {
      if (isNoSpace(error)) this.fills++;
    } finally {
      closeSync(fd);
    }
  }
}

async function withoutReserve(context: Context, program: string): Promise<Report['control']> {
  const disk = mountDisk(context, 'tmpfs');
  const path = join(disk, 'store');
  const hog = new DiskHog(join(disk, 'hog'));
  const load = await Load.open(program, [path], () => {});
  await load.ask({ do: 'fill', from: 0 });
  await load.kill();
  for (const name of readdirSync(path)) if (name.startsWith('spare')) rmSync(join(path, name));
  hog.start(false);
  const what = 'the reserved space is removed';
  try {
    const again = await Load.open(program, [path], () => {});
    await again.kill();
    return { what, broke: false };
  } catch (error) {
    return { what, error: (error as Error).message.slice(0, 80), broke: true };
  } finally {
    hog.stop();
  }
}
