/** Begins a new history for data from a backup or a copied directory; see `model/new-history.ts`. */
import type { Bytes } from '../../base/bytes.ts';
import { restoredState } from '../../kv/mvcc/backup.ts';
import {
  decodeLease,
  decodeState,
  encodeLease,
  encodeState,
  LEASES_END,
  LEASES_START,
  STATE_KEY,
  type State,
} from '../../kv/mvcc/layout.ts';
import { invalidArgument } from '../../model/errors.ts';
import { ERA_MAX, eraByClock, revisionByClock } from '../../model/new-history.ts';
import type { OrderedTable } from '../table/ordered-table.ts';

export interface KnownHistory {
  /** The highest era that was in use. */
  readonly era: number;
  readonly revision: number;
  /** Wall-clock time of the last record about the store. */
  readonly atMs: number;
}

/**
 * Raises revision and era so that every new token is above all earlier ones. If the clock is behind, new tokens are
 * above the known ones only. Errors: `invalid-argument` after the last era.
 */
export function beginNewHistory(table: OrderedTable, known: KnownHistory, wallMs: number): State {
  const state = decodeState(table.get(STATE_KEY));
  const revision = Math.max(state.revision, known.revision);
  const isClockBehind = revisionByClock(wallMs) <= revision || wallMs < known.atMs;
  const highest = Math.max(state.era, known.era);
  const era = Math.max(highest + (isClockBehind ? 1 : 0), eraByClock(wallMs));
  if (era > ERA_MAX) {
    throw invalidArgument(`there is no era after ${ERA_MAX}`);
  }
  const next = restoredState({ ...state, revision }, era, wallMs);
  table.put(STATE_KEY, encodeState(next));
  forbidRenewals(table);
  return next;
}

/**
 * Makes all leases non-renewable, so that they expire. Their locks may have been released or passed on in the
 * lost history. The era does not always reveal that, because a second restore on the same day keeps the era.
 */
function forbidRenewals(table: OrderedTable): void {
  const records: [key: Bytes, record: Bytes][] = [];
  table.scan(LEASES_START, LEASES_END, (key, record) => records.push([key, record]) > 0);
  for (const [key, record] of records) {
    const { ttlMs, remainingMs } = decodeLease(record);
    // A holder may have renewed its lease in the lost history, so the countdown starts again.
    table.put(
      key,
      encodeLease({ ttlMs: 0, remainingMs: remainingMs && Math.max(ttlMs, remainingMs) }),
    );
  }
}
