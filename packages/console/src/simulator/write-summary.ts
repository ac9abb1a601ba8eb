/** Summarizes a run's writes in a few rows, which always include the latest stale write. */
import type { Write } from './picture.ts';

interface Row {
  /** The first of `count` consecutive writes that have the same holder and result. */
  readonly write: Write;
  count: number;
}

export function summarizeWrites(writes: readonly Write[], rowsMax: number): Row[] {
  const rows: Row[] = [];
  for (const write of writes) {
    const last = rows.at(-1);
    if (last?.write.entry === write.entry && last.write.result === write.result) last.count++;
    else rows.push({ write, count: 1 });
  }
  const latest = rows.slice(-rowsMax);
  const late = rows.findLast(({ write }) => write.result !== 'accepted');
  return !late || latest.includes(late) ? latest : [late, ...latest.slice(1)];
}
