/** The format of a server's data directory. See `mvcc/layout.ts` for the records it contains. */

import { invalidArgument } from 'holdfast/backend';
import {
  type Bytes,
  EPOCH_NUMBER_MAX,
  epochNumberByClock,
  type Format,
  type KnownEpoch,
  revisionAfterLoss,
  revisionByClock,
  type Table,
} from 'holdfast/internal';
import {
  countLogged,
  decodeLease,
  decodeState,
  encodeLease,
  encodeLog,
  encodeState,
  isLiveKey,
  isLogKey,
  keyOfLive,
  LEASES_END,
  LEASES_START,
  logBytes,
  STATE_KEY,
  type State,
} from '../mvcc/layout.ts';

export const SERVER_FORMAT: Format = {
  name: 'server',
  batchBytes: 2 ** 20,
  log: {
    isLogKey,
    loggedKey: (key) => (isLiveKey(key) ? keyOfLive(key) : undefined),
    count: countLogged,
    encode: encodeLog,
    bytes: logBytes,
  },
  progress(table) {
    const state = table.get(STATE_KEY);
    return state && decodeState(state);
  },
  beginEpoch,
};

/**
 * Raises revision and epoch number so that every new token is above all earlier ones. If the clock is behind, new tokens are
 * above the known ones only. Errors: `invalid-argument` after the last epoch number.
 */
function beginEpoch(table: Table, known: KnownEpoch, wallMs: number): State {
  const state = decodeState(table.get(STATE_KEY));
  const revision = Math.max(state.revision, known.revision);
  const isClockBehind = revisionByClock(wallMs) <= revision || wallMs < known.atMs;
  const highest = Math.max(state.epochNumber, known.epochNumber);
  const epochNumber = Math.max(highest + (isClockBehind ? 1 : 0), epochNumberByClock(wallMs));
  if (epochNumber > EPOCH_NUMBER_MAX) {
    throw invalidArgument(`The epoch number can't go above ${EPOCH_NUMBER_MAX}.`);
  }
  const first = revisionAfterLoss(revision, wallMs);
  // A watch from the lost epoch then fails with `compacted`, instead of waiting for a revision with another meaning.
  const next = { ...state, revision: first, compactRevision: first, epochNumber };
  table.put(STATE_KEY, encodeState(next));
  forbidRenewals(table);
  return next;
}

/**
 * Makes all leases non-renewable, so that they expire. Their locks may have been released or passed on in the
 * lost epoch. The epoch number does not always reveal that, because a second restore on the same day keeps it.
 */
function forbidRenewals(table: Table): void {
  const records: [key: Bytes, record: Bytes][] = [];
  table.scan(LEASES_START, LEASES_END, (key, record) => records.push([key, record]) > 0);
  for (const [key, record] of records) {
    const { ttlMs, remainingMs } = decodeLease(record);
    // A holder may have renewed its lease in the lost epoch, so the countdown starts again.
    table.put(
      key,
      encodeLease({ ttlMs: 0, remainingMs: remainingMs && Math.max(ttlMs, remainingMs) }),
    );
  }
}
