/** The era of a restored store, and restores that are refused. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { ERA_MAX } from '../../model/token.ts';
import { dump } from '../../mvcc/backup.ts';
import { encodeState, FRESH_STATE, STATE_KEY } from '../../mvcc/layout.ts';
import { OrderedTable } from '../table/ordered-table.ts';
import { ERA_FILE, raiseEraFile, readEraFile } from './era-file.ts';
import { checkpointsIn } from './files.ts';
import { restore } from './restore.ts';

/** Later than the time of any file, so that the clock is never taken to be behind. */
const clock = new ManualClock({ wallMs: Date.now() + 3_600_000 });
let path: string;

beforeEach(() => {
  path = mkdtempSync(join(tmpdir(), 'holdfast-restore-'));
});

afterEach(() => rmSync(path, { recursive: true, force: true }));

function backupOfEra(era: number): Iterable<Uint8Array> {
  const table = new OrderedTable();
  table.put(STATE_KEY, encodeState({ ...FRESH_STATE, era }));
  return dump(table);
}

test.each([
  { backup: 20_000, directory: 1, eraAtLeast: 1 },
  { backup: 1, directory: 20_000, eraAtLeast: 1 },
  { backup: 1, directory: 1, eraAtLeast: 20_000 },
])('the restored era is the highest of %o', async ({ backup, directory, eraAtLeast }) => {
  raiseEraFile(path, 1, { era: directory });
  expect((await restore(backupOfEra(backup), path, { eraAtLeast, clock })).era).toBe(20_000);
  expect(readEraFile(path)?.era).toBe(20_000);
});

test('a damaged file "era" is replaced only if the operator names an era', async () => {
  await restore(backupOfEra(1), path, { clock });
  const checkpoints = checkpointsIn(path);
  writeFileSync(join(path, ERA_FILE), 'damaged');
  await expect(restore(backupOfEra(1), path, { clock })).rejects.toMatchObject({
    code: 'corrupt',
    message: expect.stringContaining('--era-at-least'),
  });
  expect(readFileSync(join(path, ERA_FILE), 'utf8')).toBe('damaged');
  expect(checkpointsIn(path)).toEqual(checkpoints);
  await restore(backupOfEra(1), path, { eraAtLeast: 20_000, clock });
  expect(readEraFile(path)?.era).toBe(20_000);
});

test('a restore may reach the last era, and changes nothing if it would pass it', async () => {
  const beyond = restore(backupOfEra(1), path, { eraAtLeast: ERA_MAX + 1, clock });
  await expect(beyond).rejects.toMatchObject({ code: 'invalid-argument' });
  expect([readEraFile(path), checkpointsIn(path)]).toEqual([undefined, []]);
  expect((await restore(backupOfEra(1), path, { eraAtLeast: ERA_MAX, clock })).era).toBe(ERA_MAX);
});
