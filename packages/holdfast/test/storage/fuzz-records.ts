/**
 * Fuzzes the readers for journals, checkpoints, batches, and backups by corrupting valid files. A
 * reader must either return the original contents or throw a `HoldfastError`. For journals,
 * `fuzz-journal.ts` determines exactly which results are allowed.
 */
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { heartbeat } from '#support/fuzz-checks.ts';
import { LocksWriter } from '#support/locks-writer.ts';
import { type Bytes, concatBytes, getUint32, toHex } from '../../src/base/bytes.ts';
import { type Random, seededRandom } from '../../src/base/random.ts';
import { HoldfastError } from '../../src/model/errors.ts';
import { readBackup } from '../../src/storage/backup.ts';
import { loadCheckpoint, writeCheckpoint } from '../../src/storage/file/checkpoint/format.ts';
import { checkpointFile, segmentFile } from '../../src/storage/file/files.ts';
import { applyChanges } from '../../src/storage/file/journal/changes.ts';
import { BATCH_HEAD, roundToSectors, START } from '../../src/storage/file/journal/format.ts';
import * as recovery from '../../src/storage/file/journal/recovery.ts';
import { loadStore } from '../../src/storage/file/load.ts';
import { OrderedTable } from '../../src/storage/table/ordered-table.ts';
import {
  allowedMeanings,
  damage,
  meaningOf,
  type Recovery,
  soundJournal,
  TERM,
  tear,
} from './fuzz-journal.ts';
import { mutate } from './mutate.ts';

/** A set of corrupted files, along with the results that a reader may return for them. */
interface Sample {
  readonly altered: readonly Bytes[];
  readonly meanings: readonly string[];
  readonly mayReject: boolean;
}

export interface RecordsTarget {
  readonly name: string;
  readonly intact: readonly Bytes[];
  readonly sample: (random: Random) => Sample;
  readonly read: (altered: readonly Bytes[]) => Promise<string>;
  /** A reader that skips all checks, which serves as the control. */
  readonly careless: (altered: readonly Bytes[]) => Promise<string>;
}

// ─── journal ───────────────────────────────────────────────────────────────────────────────────

function sampleJournal(random: Random): Sample {
  const sound = soundJournal(random);
  if (random.chance(0.3)) {
    const before = sound.batches.slice(0, -1).map(({ changes }) => changes);
    return { altered: tear(sound, random), meanings: [meaningOf(before)], mayReject: false };
  }
  const altered = damage(sound, random);
  return { altered, meanings: allowedMeanings(sound, altered), mayReject: true };
}

/** Builds a reader from the `recover` function, which may have a bug planted by a control. */
export function journalReader(
  directory: string,
  { recover, startWithoutJournal }: Recovery,
): RecordsTarget['read'] {
  return async (files) => {
    for (const name of readdirSync(directory)) rmSync(join(directory, name));
    for (const [i, file] of files.entries()) {
      writeFileSync(join(directory, segmentFile({ term: TERM, number: i + 1 })), file);
    }
    const batches: Bytes[] = [];
    await recover(directory, startWithoutJournal(TERM, START), (changes) => {
      batches.push(changes.slice());
    });
    return meaningOf(batches);
  };
}

/** Returns every non-blank batch, without validating it. */
async function readJournalCarelessly(files: readonly Bytes[]): Promise<string> {
  const batches: Bytes[] = [];
  for (const file of files) {
    for (let at = 0; at + BATCH_HEAD <= file.length && getUint32(file, at) !== 0;) {
      const length = getUint32(file, at + 8);
      batches.push(file.subarray(at + BATCH_HEAD, at + BATCH_HEAD + length));
      at += roundToSectors(BATCH_HEAD + length);
    }
  }
  return meaningOf(batches);
}

// ─── checkpoint ────────────────────────────────────────────────────────────────────────────────

const CHECKPOINT = { term: TERM, sequence: 1 };
const CHECKPOINT_HEAD = 43;

async function encodeCheckpoint(directory: string, table: OrderedTable): Promise<Bytes> {
  const path = join(directory, checkpointFile(CHECKPOINT));
  const file = await open(path, 'w');
  await writeCheckpoint(file, table, recovery.startWithoutJournal(TERM, START));
  await file.close();
  // Convert the Buffer to a plain Uint8Array, because a Buffer's `slice` doesn't copy.
  return new Uint8Array(readFileSync(path));
}

function contentOf(table: OrderedTable): string {
  const parts: Bytes[] = [];
  table.scan(new Uint8Array(0), undefined, (key, value) => parts.push(key, value) > 0);
  return meaningOf(parts);
}

function checkpointReader(directory: string): RecordsTarget['read'] {
  return async ([file]) => {
    writeFileSync(join(directory, checkpointFile(CHECKPOINT)), file!);
    const table = new OrderedTable();
    await loadCheckpoint(directory, CHECKPOINT, table);
    return contentOf(table);
  };
}

/** Returns the first block without validating it. */
async function readCheckpointCarelessly([file]: readonly Bytes[]): Promise<string> {
  const table = new OrderedTable();
  const length = getUint32(file!, CHECKPOINT_HEAD);
  const start = CHECKPOINT_HEAD + 8;
  table.appendChunk(file!.slice(start, start + length));
  return contentOf(table);
}

// ─── changes ───────────────────────────────────────────────────────────────────────────────────

/**
 * Fuzzes the changes in a batch, which have no checksum. Any input must be either applied
 * completely or rejected.
 */
async function readChanges([changes]: readonly Bytes[]): Promise<string> {
  const table = new OrderedTable();
  applyChanges(table, changes!);
  contentOf(table);
  return 'applied';
}

/** Trusts the lengths in each change, so it reads past the end of a corrupt batch. */
async function readChangesCarelessly([changes]: readonly Bytes[]): Promise<string> {
  const table = new OrderedTable();
  const { buffer } = changes!.slice();
  const view = new DataView(buffer);
  for (let at = 0; at < buffer.byteLength;) {
    const key = new Uint8Array(buffer, at + 8, view.getUint32(at) % 2 ** 24);
    const value = new Uint8Array(buffer, at + 8 + key.length, view.getUint32(at + 4));
    table.put(key, value);
    at += 8 + key.length + value.length;
  }
  return 'applied';
}

function sampleChanges(batches: readonly Bytes[]): (random: Random) => Sample {
  return (random) => {
    const altered = alter(random.pick(batches), random);
    return { altered: [altered], meanings: ['applied'], mayReject: true };
  };
}

// ─── backup ────────────────────────────────────────────────────────────────────────────────────

async function entriesOf(bytes: Bytes, careless: boolean): Promise<string> {
  const parts: Bytes[] = [];
  const chunks = [bytes.subarray(0, 700), bytes.subarray(700)];
  try {
    for await (const entries of readBackup(chunks)) {
      for (const { key, value } of entries) parts.push(key.slice(), value.slice());
    }
  } catch (error) {
    if (!careless) throw error;
  }
  return meaningOf(parts);
}

// ─── all of them ───────────────────────────────────────────────────────────────────────────────

interface SampleStore {
  readonly table: OrderedTable;
  readonly batches: readonly Bytes[];
  readonly backup: Bytes;
}

/**
 * Creates a small store with every kind of record. Returns its table, its journal's batches, and a
 * backup.
 */
async function makeStore(path: string): Promise<SampleStore> {
  const random = seededRandom(20_261);
  const writer = await LocksWriter.open(path);
  for (let i = 0; i < 150; i++) {
    const value = toHex(random.bytes(random.chance(0.05) ? 4_500 : random.integer(0, 60)));
    await writer.write(`key/${random.integer(0, 40)}`, random.chance(0.2) ? null : value);
  }
  const backup = await writer.backup();
  await writer.close();
  const batches: Bytes[] = [];
  await recovery.recover(path, recovery.startWithoutJournal(TERM, START), (changes) => {
    if (changes.length > 0) batches.push(changes.slice());
  });
  return {
    table: (await loadStore(path)).table,
    batches,
    backup,
  };
}

/** Creates the fuzz targets. The store and the altered files go in the `scratch` directory. */
export async function recordsTargets(scratch: string): Promise<readonly RecordsTarget[]> {
  const { table, batches, backup } = await makeStore(join(scratch, 'sample'));
  const directory = join(scratch, 'altered');
  mkdirSync(directory);
  const journal = join(scratch, 'journal');
  mkdirSync(journal);
  const checkpoint = await encodeCheckpoint(directory, table);
  const backupMeaning = await entriesOf(backup, false);
  /** Generates samples for which the reader must either return the original contents or throw. */
  const altering =
    (bytes: Bytes, meaning: string) =>
    (random: Random): Sample => ({
      altered: [alter(bytes, random)],
      meanings: [meaning],
      mayReject: true,
    });
  return [
    {
      name: 'journal',
      intact: soundJournal(seededRandom(1)).files,
      sample: sampleJournal,
      read: journalReader(journal, recovery),
      careless: readJournalCarelessly,
    },
    {
      name: 'checkpoint',
      intact: [checkpoint],
      sample: altering(checkpoint, contentOf(table)),
      read: checkpointReader(directory),
      careless: readCheckpointCarelessly,
    },
    {
      name: 'changes',
      intact: [concatBytes(...batches)],
      sample: sampleChanges(batches),
      read: readChanges,
      careless: readChangesCarelessly,
    },
    {
      name: 'backup',
      intact: [backup],
      sample: altering(backup, backupMeaning),
      read: ([bytes]) => entriesOf(bytes!, false),
      careless: ([bytes]) => entriesOf(bytes!, true),
    },
  ];
}

export interface RecordsResult {
  readonly inputs: number;
  /** The number of altered files that were read correctly. */
  readonly accepted: number;
  readonly slowestMs: number;
  readonly finding: { readonly seed: number; readonly what: string } | undefined;
}

/**
 * Runs a target with consecutive seeds until it reaches the time or input limit, or an input fails.
 */
export async function fuzzRecords(
  target: RecordsTarget,
  seed: number,
  until: { readonly inputs?: number; readonly forMs?: number },
  read: RecordsTarget['read'] = target.read,
): Promise<RecordsResult> {
  const { inputs: inputsMax = Number.POSITIVE_INFINITY, forMs = Number.POSITIVE_INFINITY } = until;
  const start = performance.now();
  let slowestMs = 0;
  let accepted = 0;
  let inputs = 0;
  for (; inputs < inputsMax && performance.now() - start < forMs; inputs++) {
    heartbeat(seed + inputs);
    const random = seededRandom(seed + inputs);
    const sample = target.sample(random);
    const begun = performance.now();
    const what = await checkRead(read, sample);
    slowestMs = Math.max(slowestMs, performance.now() - begun);
    if (what === 'accepted') accepted++;
    else if (what !== undefined) {
      return { inputs, accepted, slowestMs, finding: { seed: seed + inputs, what } };
    }
  }
  return { inputs, accepted, slowestMs, finding: undefined };
}

/** Corrupts a few bytes, or sometimes whole sectors, as a faulty disk would. */
function alter(bytes: Bytes, random: Random): Bytes {
  if (random.chance(0.7)) return mutate(bytes, random);
  const out = bytes.slice();
  const sectors = Math.max(1, Math.floor(out.length / 512));
  for (let i = random.integer(1, 4); i > 0; i--) {
    const from = random.integer(0, sectors) * 512;
    const to = random.integer(0, sectors) * 512;
    const kind = random.integer(0, 3);
    if (kind === 0) out.fill(0, from, from + 512);
    else if (kind === 1) out.copyWithin(to, from, from + 512);
    else out.set(random.bytes(Math.min(512, out.length - from)), from);
  }
  return out;
}

/**
 * Returns `accepted` for a correct read, undefined for an allowed rejection, or else the failure.
 */
async function checkRead(
  read: RecordsTarget['read'],
  { altered, meanings, mayReject }: Sample,
): Promise<string | undefined> {
  try {
    return meanings.includes(await read(altered)) ? 'accepted' : 'something else was read';
  } catch (error) {
    if (!HoldfastError.is(error)) return `an error that is not ours: ${String(error)}`;
    return mayReject ? undefined : `what a crash may leave was refused: ${error.message}`;
  }
}
