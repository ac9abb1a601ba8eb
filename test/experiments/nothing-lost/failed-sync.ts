/**
 * Makes the kernel lose a write. When the device under the file system is full, a sync fails but
 * the pages stay in memory, marked as clean. The next sync then succeeds without writing anything.
 * Even so, everything that the reopened store returns must be on disk, which we verify with a
 * simulated power failure.
 *
 * The control syncs the file again without rewriting it, and must lose data that it already
 * returned.
 */
import { spawnSync } from 'node:child_process';
import { closeSync, fdatasyncSync, mkdirSync, openSync, rmSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { LocksWriter } from '#support/locks-writer.ts';
import { Rows } from '../../../packages/holdfast/src/backend/directory/rows.ts';
import { HoldfastError } from '../../../packages/holdfast/src/model/errors.ts';
import { segmentFile, segmentsIn } from '../../../packages/holdfast/src/storage/file/files.ts';
import type { SyncThread } from '../../../packages/holdfast/src/storage/file/journal/sync-policy.ts';
import { loadStore } from '../../../packages/holdfast/src/storage/file/load.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';

const KEY = 'k';
/**
 * Large enough that a write spans several requests to the loop device. The device reports success
 * for a whole request if there was space for its first block.
 */
const LARGE_BYTES = 1_400_000;
/** Large enough for every write, so that the store doesn't switch journal segments. */
const SEGMENT_BYTES = 2 ** 23;
const SYNC_THREADS: readonly SyncThread[] = ['main', 'pool'];

export const experiment: Experiment = {
  about:
    "everything a store returns when it's reopened after a failed sync is durable (needs root)",
  needs: { 'mkfs.ext4': 'e2fsprogs', losetup: 'mount' },
  run,
};

async function run(context: Context): Promise<Report> {
  if (process.getuid?.() !== 0) throw new Error('a loop device needs root');
  const results = { 'syncs that failed': 0, 'shown and on the disk': 0, 'shown and lost': 0 };
  const control = { what: 'syncs again without writing', 'shown and lost': 0 };
  for (const syncThread of SYNC_THREADS) {
    const disk = new ThinDisk(context);
    const path = join(disk.mounted, 'store');
    const store = await LocksWriter.open(path, { syncThread, segmentBytes: SEGMENT_BYTES });
    // These writes make the store reserve space for a large value, so that later only the journal's
    // sync can fail.
    for (let i = 0; i < 2; i++) await put(store, 'before');
    disk.exhaust();
    const failure = await put(store, 'after').catch(HoldfastError.from);
    if (HoldfastError.is(failure, 'storage-failed')) results['syncs that failed']++;
    disk.relieve();
    await store.close();

    syncNewestSegment(path);
    const shown = await readKey(path);
    const afterSync = await disk.cutPower((copy) => readKey(join(copy, 'store')));
    if (shown !== afterSync) control['shown and lost']++;

    const again = await LocksWriter.open(path, { syncThread });
    const [record] = (await again.owner.call('records', { exactly: [KEY] })).items;
    const afterCut = await disk.cutPower((copy) => readKey(join(copy, 'store')));
    results[wordOf(record!.value) === afterCut ? 'shown and on the disk' : 'shown and lost']++;
    await again.close();
  }
  const isRight = results['syncs that failed'] === 2 && results['shown and lost'] === 0;
  const broke = control['shown and lost'] > 0;
  return { ok: isRight && broke, results, control: { ...control, broke } };
}

/**
 * Writes a word padded to `LARGE_BYTES` on disk. A value is limited to 1 MiB, so we pad it with
 * quotes, which take two bytes each.
 */
function put(writer: LocksWriter, word: string): Promise<number> {
  return writer.write(KEY, word.padEnd(LARGE_BYTES / 2, '"'));
}

function wordOf(value: string): string {
  return value.replaceAll('"', '');
}

async function readKey(path: string): Promise<string> {
  const { table } = await loadStore(path);
  return wordOf(new Rows(table).getRecord(KEY)!.value);
}

function newestSegment(path: string): string {
  return join(path, segmentFile(segmentsIn(path).at(-1)!));
}

function syncNewestSegment(path: string): void {
  const fd = openSync(newestSegment(path), 'r+');
  fdatasyncSync(fd);
  closeSync(fd);
}

function must(command: string, ...args: string[]): void {
  const ran = spawnSync(command, args, { encoding: 'utf8' });
  if (ran.status !== 0) throw new Error(`${command} ${args.join(' ')}: ${ran.stderr}`);
}

let disks = 0;

/**
 * A thinly provisioned disk. Its file system lives in a sparse file on a smaller disk, so writes
 * can fail even though the file system reports free space.
 */
class ThinDisk {
  readonly mounted: string;
  readonly #below: string;
  readonly #image: string;
  readonly #ballast: string;
  readonly #copy: string;

  constructor(context: Context) {
    this.#below = join(context.scratch, `disk-${disks++}`);
    this.#image = join(this.#below, 'image');
    this.#ballast = join(this.#below, 'ballast');
    this.mounted = join(this.#below, 'mounted');
    this.#copy = `${this.#below}-copy`;
    mkdirSync(this.#below);
    mkdirSync(this.#copy);
    must('mount', '-t', 'tmpfs', '-o', 'size=100m,mode=700', 'holdfast', this.#below);
    context.cleanup(() => must('umount', this.#below));
    must('truncate', '-s', '64M', this.#image);
    // Turn off ext4's journal, because a failed write to it would shut the file system down.
    must('mkfs.ext4', '-q', '-F', '-O', '^has_journal', this.#image);
    mkdirSync(this.mounted);
    must('mount', '-o', 'loop', this.#image, this.mounted);
    context.cleanup(() => must('umount', this.mounted));
  }

  /**
   * Deallocates the image's empty blocks and fills the underlying disk, so that writes to new
   * blocks fail.
   */
  exhaust(): void {
    must('sync', '-f', this.mounted);
    must('fallocate', '--dig-holes', this.#image);
    const fd = openSync(this.#ballast, 'w');
    try {
      while (writeSync(fd, new Uint8Array(4_096)) === 4_096);
    } catch {
      // The disk is full, as intended.
    } finally {
      closeSync(fd);
    }
  }

  relieve(): void {
    rmSync(this.#ballast);
    // The kernel reports the failure to one more sync before clearing it, so ignore this one's
    // result.
    spawnSync('sync', ['-f', this.mounted]);
  }

  /** Reads a copy of the image, which holds only the data that has reached the disk. */
  async cutPower<T>(read: (copy: string) => Promise<T>): Promise<T> {
    must('sync', '-f', this.mounted);
    const image = `${this.#copy}.image`;
    must('cp', '--sparse=always', this.#image, image);
    must('mount', '-o', 'loop', image, this.#copy);
    try {
      return await read(this.#copy);
    } finally {
      must('umount', this.#copy);
      rmSync(image);
    }
  }
}
