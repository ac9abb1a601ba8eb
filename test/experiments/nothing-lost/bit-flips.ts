/**
 * Flips a random bit in a checkpoint, the journal, or the progress file, and then reads the whole
 * store by scan and by key. The store must return correct data or an error. Wrong data or a crash
 * fails the test. The files come from a live store, in the state that a crash would leave them in.
 *
 * The control skips checksums, and must read wrong data.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { copyFileSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface, type Interface } from 'node:readline';
import { LocksWriter, SMALL_SEGMENT_BYTES } from '#support/locks-writer.ts';
import { toHex } from '../../../packages/holdfast/src/base/bytes.ts';
import { type Random, seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import { checkpointsIn } from '../../../packages/holdfast/src/storage/file/files.ts';
import { bundled } from '../../../scripts/bundled.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';

/** The prefixes of the store's file names, each with a weight for how many bit flips it gets. */
const KINDS = { checkpoint: 0.5, journal: 1, epoch: 0.1 } as const;
type Kind = keyof typeof KINDS;
type Mode = 'checked' | 'careless';

const SECTOR_BYTES = 512;
const BATCH_HEAD_BYTES = 48;

export const experiment: Experiment = {
  about: "a flipped bit in a store's files never causes a read to return wrong data",
  run,
};

interface Tally {
  flips: number;
  right: number;
  refused: number;
  wrong: number;
  ended: number;
}

async function run(context: Context): Promise<Report> {
  const random = seededRandom(context.seed);
  const path = join(context.scratch, 'crashed');
  await makeStore(join(context.scratch, 'store'), path, random.fork());
  const reader = new Reader(bundled('test/experiments/nothing-lost/durability/reader.ts'));
  context.cleanup(() => reader.stop());
  const count = Number(context.options.flips ?? (context.long ? 4_000 : 200));
  const flipper = new Flipper(path, reader, context);
  const results: Record<string, number> = {};
  const sums = newTally();
  for (const [kind, share] of Object.entries(KINDS) as [Kind, number][]) {
    const flips = { count: count * share, random: random.fork() };
    const tally = await flipper.flip(kind, 'checked', flips);
    results[`${kind}: flips`] = tally.flips;
    results[`${kind}: right answers`] = tally.right;
    results[`${kind}: refused`] = tally.refused;
    for (const name of ['refused', 'wrong', 'ended'] as const) sums[name] += tally[name];
  }
  const control = await flipper.flip('checkpoint', 'careless', { count: 50, random });
  return {
    ok: sums.wrong + sums.ended === 0 && sums.refused > 0 && control.wrong > 0,
    results: { ...results, 'wrong answers': sums.wrong, 'processes ended': sums.ended },
    control: { what: 'a reader that skips the checksums', ...control, broke: control.wrong > 0 },
  };
}

function newTally(): Tally {
  return { flips: 0, right: 0, refused: 0, wrong: 0, ended: 0 };
}

class Flipper {
  readonly #path: string;
  readonly #reader: Reader;
  readonly #context: Context;

  constructor(path: string, reader: Reader, context: Context) {
    this.#path = path;
    this.#reader = reader;
    this.#context = context;
  }

  async flip(
    kind: Kind,
    mode: Mode,
    { count, random }: { readonly count: number; readonly random: Random },
  ): Promise<Tally> {
    const expected = await this.#reader.ask(mode, this.#path);
    if (!expected.startsWith('read')) throw new Error(`the sound store: ${expected}`);
    const names = readdirSync(this.#path).filter((name) => name.startsWith(kind));
    const tally = newTally();
    for (let i = 0; i < count; i++) {
      const name = random.pick(names);
      const file = join(this.#path, name);
      const sound = readFileSync(file);
      const bit = pickBit(random, sound);
      const damaged = Buffer.from(sound);
      damaged[bit >>> 3]! ^= 1 << (bit & 7);
      writeFileSync(file, damaged);
      const reply = await this.#reader.ask(mode, this.#path);
      writeFileSync(file, sound);
      note(tally, reply, expected);
      const isFine = reply === expected || reply.startsWith('refused') || mode === 'careless';
      if (!isFine) this.#context.log(`  ${name}, bit ${bit}: ${reply}`);
    }
    return tally;
  }
}

function note(tally: Tally, reply: string, expected: string): void {
  tally.flips++;
  if (reply === expected) tally.right++;
  else if (reply.startsWith('read')) tally.wrong++;
  else if (reply.startsWith('refused')) tally.refused++;
  else tally.ended++;
}

/**
 * Picks a bit to flip, favoring the written part of the file and places where a batch header could
 * be.
 */
function pickBit(random: Random, file: Buffer): number {
  let written = file.length;
  while (written > 0 && file[written - 1] === 0) written--;
  const end = random.chance(0.9) ? written : file.length;
  const byte = random.integer(0, Math.max(1, end));
  const inHead = byte - (byte % SECTOR_BYTES) + random.integer(0, BATCH_HEAD_BYTES);
  const chosen = random.chance(0.5) && inHead < file.length ? inHead : byte;
  return chosen * 8 + random.integer(0, 8);
}

/**
 * Creates a realistic store, with sessions, locks, deletes, large values, a checkpoint, and the
 * journals of two successive owners. It copies the files before the store closes, to mimic a crash.
 */
async function makeStore(path: string, copy: string, random: Random): Promise<void> {
  const first = await LocksWriter.open(path, {
    segmentBytes: SMALL_SEGMENT_BYTES,
    checkpointEveryBytes: 2 ** 16,
  });
  for (let i = 0; i < 600 || !hasCheckpoint(path); i++) await change(first, random);
  await first.close();
  const second = await LocksWriter.open(path);
  for (let i = 0; i < 20; i++) await change(second, random);
  mkdirSync(copy, { mode: 0o700 });
  for (const name of readdirSync(path).filter((one) => /^(journal|checkpoint|epoch)/.test(one))) {
    copyFileSync(join(path, name), join(copy, name));
  }
  await second.close();
}

/**
 * Checks whether the store has written a checkpoint, other than the empty one that it starts with.
 */
function hasCheckpoint(path: string): boolean {
  return checkpointsIn(path).some(({ sequence }) => sequence > 0);
}

async function change(writer: LocksWriter, random: Random): Promise<void> {
  const key = `key/${random.integer(0, 80)}`;
  const value = toHex(random.bytes(random.chance(0.03) ? 6_000 : random.integer(0, 100)));
  await writer.write(key, random.chance(0.15) ? null : value);
}

/** Runs one reader process at a time and replaces it when it has crashed. */
class Reader {
  readonly #program: string;
  #child: ChildProcess | undefined;
  #lines: Interface | undefined;

  constructor(program: string) {
    this.#program = program;
  }

  ask(mode: Mode, path: string): Promise<string> {
    const child = this.#alive();
    return new Promise((resolve) => {
      const reply = (line: string): void => {
        child.off('exit', ended);
        this.#lines?.off('line', reply);
        resolve(line);
      };
      const ended = (): void => {
        this.#child = undefined;
        reply('ended');
      };
      child.once('exit', ended);
      this.#lines!.once('line', reply);
      child.stdin!.write(`${mode} ${path}\n`);
    });
  }

  stop(): void {
    this.#child?.kill('SIGKILL');
  }

  #alive(): ChildProcess {
    if (this.#child) return this.#child;
    const child = spawn(process.execPath, [this.#program], { stdio: ['pipe', 'pipe', 'ignore'] });
    child.stdin!.on('error', () => {});
    this.#lines = createInterface({ input: child.stdout! });
    this.#child = child;
    return child;
  }
}
