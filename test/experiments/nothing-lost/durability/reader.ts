/**
 * Reads stores that may be corrupt, and reports a digest of their contents. It runs in a separate
 * process, because a corrupt file can crash a reader that doesn't validate it.
 *
 * In `checked` mode, it reads the same way as the backend. In `careless` mode, it skips all
 * checksums.
 */
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { type Bytes, getUint32, getUint48 } from '../../../../packages/holdfast/src/base/bytes.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';
import {
  checkpointFile,
  checkpointsIn,
  segmentFile,
  segmentsIn,
} from '../../../../packages/holdfast/src/storage/file/files.ts';
import { applyChanges } from '../../../../packages/holdfast/src/storage/file/journal/changes.ts';
import {
  BATCH_HEAD,
  roundToSectors,
} from '../../../../packages/holdfast/src/storage/file/journal/format.ts';
import { loadStore } from '../../../../packages/holdfast/src/storage/file/load.ts';
import { OrderedTable } from '../../../../packages/holdfast/src/storage/table/ordered-table.ts';

const CHECKPOINT_HEAD = 43;

/** Hashes every key and value in the table, reading each one both by scan and by key. */
function digest(table: OrderedTable): string {
  const hash = createHash('sha256');
  const keys: Bytes[] = [];
  table.scan(new Uint8Array(0), undefined, (key, value) => {
    hash.update(`${key.length} ${value.length} `).update(key).update(value);
    keys.push(key);
    return true;
  });
  for (const key of keys) hash.update(table.get(key) ?? 'nothing');
  return hash.digest('hex');
}

function readCareless(path: string): OrderedTable {
  const table = new OrderedTable();
  let sequence = 0;
  const newest = checkpointsIn(path).at(-1);
  if (newest) {
    const file = new Uint8Array(readFileSync(join(path, checkpointFile(newest))));
    sequence = getUint48(file, 10);
    for (let at = CHECKPOINT_HEAD; ;) {
      const length = getUint32(file, at);
      if (length === 0) break;
      table.appendChunk(file.slice(at + 8, at + 8 + length));
      at += 8 + length;
    }
  }
  for (const name of segmentsIn(path)) {
    const file = new Uint8Array(readFileSync(join(path, segmentFile(name))));
    for (let at = 0; at < file.length && getUint32(file, at + 4) !== 0;) {
      const length = getUint32(file, at + 8);
      const changes = file.subarray(at + BATCH_HEAD, at + BATCH_HEAD + length);
      if (getUint48(file, at + 18) > sequence) applyChanges(table, changes);
      at += roundToSectors(BATCH_HEAD + length);
    }
  }
  return table;
}

for await (const line of createInterface({ input: process.stdin })) {
  const [mode, path] = line.split(' ');
  let reply: string;
  try {
    const table = mode === 'careless' ? readCareless(path!) : (await loadStore(path!)).table;
    reply = `read ${digest(table)}`;
  } catch (error) {
    reply = HoldfastError.is(error) ? `refused ${error.code}` : `failed ${String(error)}`;
  }
  process.stdout.write(`${reply.split('\n')[0]}\n`);
}
