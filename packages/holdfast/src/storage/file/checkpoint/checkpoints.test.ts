/** Tests writing and reading checkpoints, including during a takeover. */

import {
  closeSync,
  existsSync,
  fstatSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { open as openFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { owning } from '#support/owning.ts';
import { utf8 } from '../../../base/bytes.ts';
import { OrderedTable } from '../../table/ordered-table.ts';
import { checkpointFile, draftCheckpointFile, heldFile, spareFile } from '../files.ts';
import { Checkpoints } from './checkpoints.ts';
import { loadCheckpoint, writeCheckpoint } from './format.ts';

const directory = mkdtempSync(join(tmpdir(), 'holdfast-checkpoints-'));
beforeEach(() => mkdirSync(directory, { recursive: true }));
afterEach(() => rmSync(directory, { recursive: true, force: true }));

const MORE_THAN_ANY_DISK = 2 ** 50;

test('disk space for the next checkpoint counts as reserved only once its file is fully allocated', async () => {
  const newest = checkpointFile({ term: 1, sequence: 1 });
  writeFileSync(join(directory, newest), new Uint8Array(2 ** 23));
  const checkpoints = new Checkpoints(directory, owning(2), async () => true);
  await checkpoints.prepareSpare();
  // While the file is being filled, any size is assumed to fit.
  while (checkpoints.hasRoomFor(MORE_THAN_ANY_DISK)) await sleep(1);
  expect(checkpoints.hasRoomFor(2 ** 22)).toBe(true);
  await checkpoints.close();
});

const START = { position: { term: 2, sequence: 1, sum: 0 }, segment: { term: 2, number: 1 } };

test.each([
  { former: heldFile(2), links: 0 },
  { former: spareFile(2), links: 1 },
])(
  'an old checkpoint file is recycled unless a former owner may still be writing to it: $former',
  async ({ former, links }) => {
    writeFileSync(join(directory, former), '');
    const inherited = join(directory, checkpointFile({ term: 1, sequence: 1 }));
    writeFileSync(inherited, new Uint8Array(2 ** 20));
    const open = openSync(inherited, 'r+');
    const checkpoints = new Checkpoints(directory, owning(3), async () => false);
    for (const sequence of [2, 3]) {
      const start = { ...START, position: { ...START.position, sequence } };
      await checkpoints.write(new OrderedTable(), start);
    }
    await checkpoints.close();
    expect(fstatSync(open).nlink).toBe(links);
    closeSync(open);
  },
);

test("a former owner that resumes can't extend its checkpoint", async () => {
  const inherited = join(directory, checkpointFile({ term: 1, sequence: 1 }));
  writeFileSync(inherited, '');
  // The takeover happens while the former owner is opening its files.
  const ensureOwned = (): void => {
    if (existsSync(join(directory, draftCheckpointFile(1)))) throw new Error('taken over');
  };
  const checkpoints = new Checkpoints(directory, { term: 1, ensureOwned }, async () => true);
  await expect(checkpoints.reserve(1_000)).rejects.toThrow('taken over');
  expect(readFileSync(inherited)).toHaveLength(0);
});

test('a finished checkpoint is never replaced by a larger file that a former owner left behind', async () => {
  let areFormerOwnersGone = false;
  const checkpoints = new Checkpoints(directory, owning(2), async () => areFormerOwnersGone);
  await checkpoints.write(new OrderedTable(), START);
  const start = { ...START, position: { ...START.position, sequence: 2 } };
  writeFileSync(join(directory, heldFile(1)), new Uint8Array(2 ** 25));
  const endFormerOwner = (part: number): { isBehind: boolean } => {
    areFormerOwnersGone = part === 1;
    return { isBehind: false };
  };
  const table = new OrderedTable();
  for (let i = 0; i < 3_000; i++) table.put(utf8(`a${i}`), new Uint8Array(1_000));
  const writing = checkpoints.write(table, start, endFormerOwner);
  let isWritten = false;
  const written = writing.then(() => {
    isWritten = true;
  });
  while (!isWritten) await checkpoints.reserve(1_000);
  await written;
  await checkpoints.close();
  const file = readFileSync(join(directory, checkpointFile({ term: 2, sequence: 2 })));
  expect(file.subarray(0, 8).some((byte) => byte !== 0)).toBe(true);
});

const NAME = { term: 2, sequence: 1 };

/** Writes a checkpoint with one record, and returns its bytes. */
async function writeSmallCheckpoint(): Promise<Uint8Array> {
  const table = new OrderedTable();
  table.put(utf8('key'), utf8('value'));
  await using file = await openFile(join(directory, checkpointFile(NAME)), 'w');
  await writeCheckpoint(file, table, START, { directoryId: 7 });
  return Uint8Array.from(readFileSync(join(directory, checkpointFile(NAME))));
}

function load(bytes: Uint8Array): Promise<unknown> {
  // Delete the file first, because some file systems sync a file that's truncated and rewritten.
  rmSync(join(directory, checkpointFile(NAME)));
  writeFileSync(join(directory, checkpointFile(NAME)), bytes);
  return loadCheckpoint(directory, NAME, new OrderedTable());
}

test('a checkpoint with a flipped bit in any byte is rejected as damaged', async () => {
  const bytes = await writeSmallCheckpoint();
  expect(await load(bytes)).toMatchObject({ ...START, directoryId: 7 });
  for (let at = 0; at < bytes.length; at++) {
    const damaged = bytes.slice();
    damaged[at]! ^= 1 << (at % 8);
    await expect(load(damaged), `byte ${at}`).rejects.toMatchObject({ code: 'corrupt' });
  }
});

test('a checkpoint that is truncated at any byte is rejected as damaged', async () => {
  const bytes = await writeSmallCheckpoint();
  for (let length = 0; length < bytes.length; length++) {
    const loading = load(bytes.subarray(0, length));
    await expect(loading, `${length} bytes`).rejects.toMatchObject({ code: 'corrupt' });
  }
});
