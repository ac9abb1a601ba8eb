/**
 * Writes one key, and measures when the write is acknowledged, when a read first sees it, and when
 * a watch reports it.
 *
 * In `careless` mode, it reads the in-memory table instead, which includes changes that aren't
 * durable yet.
 */
import { writeSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { SERVER_FORMAT } from '../../../../packages/etcd/src/kv/file/format.ts';
import { type InternalFileOptions, openFileKv } from '../../../../packages/etcd/src/kv/file/kv.ts';
import { utf8 } from '../../../../packages/holdfast/src/base/bytes.ts';
import { openStore } from '../../../../packages/holdfast/src/storage/file/open-store.ts';
import type { Table } from '../../../../packages/holdfast/src/storage/table.ts';

export interface VisibilityTimes {
  readonly acknowledgedMs: number;
  readonly readMs: number;
  /** Absent from the control, which has no watches. */
  readonly watchedMs?: number;
}

const [mode, path] = process.argv.slice(2);
const KEY = utf8('k');
/** Syncs run on a second thread, so the main thread can read during a sync. */
const OPTIONS = {
  requestBytesMax: 2 ** 16,
  segmentBytes: 1_228_800,
  syncThread: 'pool',
} satisfies InternalFileOptions;

/** Polls `look` until it returns true. Returns the milliseconds since `startMs`. */
async function pollUntil(startMs: number, look: () => boolean | Promise<boolean>): Promise<number> {
  while (!(await look())) await pause(2);
  return performance.now() - startMs;
}

async function onStore(): Promise<VisibilityTimes> {
  const kv = await openFileKv(path!, OPTIONS);
  // The first write reserves disk space, which takes a while.
  await kv.txn({ success: [{ type: 'put', key: utf8('first'), value: utf8('v') }] });
  const watch = kv.watch({ key: KEY });
  await watch.created;
  const startMs = performance.now();
  const watched = (async () => {
    for await (const _ of watch) return performance.now() - startMs;
    return Number.NaN;
  })();
  const read = pollUntil(startMs, async () => (await kv.range({ key: KEY })).kvs.length > 0);
  await kv.txn({ success: [{ type: 'put', key: KEY, value: utf8('v') }] });
  const acknowledgedMs = performance.now() - startMs;
  const seen = { acknowledgedMs, readMs: await read, watchedMs: await watched };
  await kv.close();
  return seen;
}

async function onMemory(): Promise<VisibilityTimes> {
  const { store, socket } = await openStore(path!, {
    format: SERVER_FORMAT,
    ...OPTIONS,
    quotaBytes: 2 ** 30,
  });
  let memory!: Table;
  await store.commit((table) => {
    memory = table;
    table.put(utf8('first'), utf8('v'));
  });
  const startMs = performance.now();
  const read = pollUntil(startMs, () => memory.get(KEY) !== undefined);
  await store.commit((table) => table.put(KEY, utf8('v')));
  const acknowledgedMs = performance.now() - startMs;
  const seen = { acknowledgedMs, readMs: await read };
  await store.close();
  await socket.close();
  return seen;
}

writeSync(1, `${JSON.stringify(mode === 'careless' ? await onMemory() : await onStore())}\n`);
