/** Tests a restored store's epoch number and tokens, and the cases where a restore is rejected. */
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { restore } from '../../../holdfast/src/cli/store/formats.ts';
import { EPOCH_NUMBER_MAX } from '../../../holdfast/src/model/new-epoch.ts';
import { checkpointsIn } from '../../../holdfast/src/storage/file/files.ts';
import {
  PROGRESS_FILE,
  raiseProgressFile,
  readProgressFile,
} from '../../../holdfast/src/storage/file/progress-file.ts';
import { OrderedTable } from '../../../holdfast/src/storage/table/ordered-table.ts';
import { openFileKv } from '../../src/kv/file/kv.ts';
import { dump } from '../../src/kv/mvcc/backup.ts';
import { encodeState, FRESH_STATE, STATE_KEY } from '../../src/kv/mvcc/layout.ts';

/** Later than the time of any file, so that the clock is never taken to be behind. */
const clock = new ManualClock({ wallMs: Date.now() + 3_600_000 });
/** A token that is ahead of the clock. */
const AHEAD = 2 ** 47;
let path: string;

beforeEach(() => {
  path = mkdtempSync(join(tmpdir(), 'holdfast-restore-'));
});

afterEach(() => rmSync(path, { recursive: true, force: true }));

function backupOfEpoch(epochNumber: number, revision = 1): Iterable<Uint8Array> {
  const table = new OrderedTable();
  table.put(STATE_KEY, encodeState({ ...FRESH_STATE, epochNumber, revision }));
  return dump(table);
}

test.each([
  { backup: 20_000, directory: 1 },
  { backup: 1, directory: 20_000 },
])('the restored epoch number is the highest of %o', async ({ backup, directory }) => {
  raiseProgressFile(path, 1, { epochNumber: directory });
  expect((await restore(backupOfEpoch(backup), path, { clock })).epochNumber).toBe(20_000);
  expect(readProgressFile(path)?.epochNumber).toBe(20_000);
});

test('a damaged file "epoch" is replaced only if the operator names a token', async () => {
  await restore(backupOfEpoch(1), path, { clock });
  const checkpoints = checkpointsIn(path);
  writeFileSync(join(path, PROGRESS_FILE), 'damaged');
  await expect(restore(backupOfEpoch(1), path, { clock })).rejects.toMatchObject({
    code: 'corrupt',
    message: expect.stringContaining('--above'),
  });
  expect(readFileSync(join(path, PROGRESS_FILE), 'utf8')).toBe('damaged');
  expect(checkpointsIn(path)).toEqual(checkpoints);
  await restore(backupOfEpoch(1), path, { above: AHEAD, clock });
  expect(readProgressFile(path)?.revision).toBeGreaterThan(AHEAD);
});

test.each([
  { backup: AHEAD, directory: 1, above: 1 },
  { backup: 1, directory: AHEAD, above: 1 },
  { backup: 1, directory: 1, above: AHEAD },
])('restored tokens are above the highest of %o', async ({ backup, directory, above }) => {
  raiseProgressFile(path, 1, { revision: directory });
  expect(
    (await restore(backupOfEpoch(1, backup), path, { above, clock })).revision,
  ).toBeGreaterThan(AHEAD);
});

test('a restore may reach the last epoch number, and changes nothing if it would use up numbers or tokens', async () => {
  const refused = { code: 'invalid-argument' };
  await expect(
    restore(backupOfEpoch(EPOCH_NUMBER_MAX, AHEAD), path, { clock }),
  ).rejects.toMatchObject(refused);
  await expect(restore(backupOfEpoch(1), path, { above: 2 ** 48, clock })).rejects.toMatchObject(
    refused,
  );
  expect([readProgressFile(path), checkpointsIn(path)]).toEqual([undefined, []]);
  expect((await restore(backupOfEpoch(EPOCH_NUMBER_MAX), path, { clock })).epochNumber).toBe(
    EPOCH_NUMBER_MAX,
  );
});

test('tokens keep increasing when a pre-restore snapshot is written into the same files', async () => {
  const grant = async (): Promise<{ token: number; epochNumber: number }> => {
    await using kv = await openFileKv(path);
    const { header } = await kv.txn({ success: [{ type: 'put', key: Uint8Array.of(1) }] });
    return { token: header.revision, epochNumber: header.epochNumber };
  };
  await grant();
  const files = readdirSync(path, { withFileTypes: true }).filter((entry) => entry.isFile());
  const snapshot = new Map(files.map(({ name }) => [name, readFileSync(join(path, name))]));
  await restore(backupOfEpoch(0), path);
  const lost = await grant();
  for (const name of readdirSync(path)) if (!snapshot.has(name)) rmSync(join(path, name));
  for (const [name, bytes] of snapshot) writeFileSync(join(path, name), bytes);
  const next = await grant();
  // The lower epoch number shows that the store has not noticed the snapshot.
  expect(next.epochNumber).toBeLessThan(lost.epochNumber);
  expect(next.token).toBeGreaterThan(lost.token);
});
