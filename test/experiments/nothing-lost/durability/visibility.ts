/**
 * Writes one record, and measures when the write is acknowledged, when a read first sees it, and
 * when a follower of the record is notified.
 *
 * In `careless` mode, the read uses the in-memory table instead, which includes changes that aren't
 * durable yet.
 */
import { writeSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { LocksWriter } from '#support/locks-writer.ts';
import { Rows } from '../../../../packages/holdfast/src/backend/directory/rows.ts';

export interface VisibilityTimes {
  readonly acknowledgedMs: number;
  readonly readMs: number;
  readonly watchedMs: number;
}

const [mode, path] = process.argv.slice(2);
const KEY = 'k';

/** Returns a function that tells whether the record is in the owner's in-memory table. */
function spyOnMemory(): () => boolean {
  const { saveRecord } = Rows.prototype;
  let rows: Rows | undefined;
  Rows.prototype.saveRecord = function (record) {
    rows = this;
    saveRecord.call(this, record);
  };
  return () => rows?.getRecord(KEY) !== undefined;
}

async function pollUntil(look: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await look())) await pause(2);
}

async function measure(): Promise<VisibilityTimes> {
  // Syncs run on a second thread, so the main thread can read during a sync.
  await using writer = await LocksWriter.open(path!, { syncThread: 'pool' });
  const { owner } = writer;
  const isStored = async (): Promise<boolean> =>
    (await owner.call('records', { exactly: [KEY] })).items.length > 0;
  // The first write opens a session and reserves disk space, which takes a while.
  await writer.write('first');
  const updates = owner.follow('followRecords', KEY, owner.lost)[Symbol.asyncIterator]();
  // The first update is the current state, which doesn't have the record yet.
  await updates.next();
  const startMs = performance.now();
  const elapsedMs = (): number => performance.now() - startMs;
  const [watchedMs, readMs, acknowledgedMs] = await Promise.all([
    updates.next().then(elapsedMs),
    pollUntil(mode === 'careless' ? spyOnMemory() : isStored).then(elapsedMs),
    writer.write(KEY).then(elapsedMs),
  ]);
  return { acknowledgedMs, readMs, watchedMs };
}

writeSync(1, `${JSON.stringify(await measure())}\n`);
