/** The storage format for a shared lock directory. See `rows.ts` for the record layout. */
import { toHex } from '../../base/bytes.ts';
import { systemRandom } from '../../base/node/system.ts';
import { revisionAfterLoss } from '../../model/new-epoch.ts';
import type { Format } from '../../storage/file/format.ts';
import { Machine } from '../local/machine.ts';
import { Rows, readCounters } from './rows.ts';

export const LOCKS_FORMAT: Format = {
  name: 'locks',
  batchBytes: 2 ** 15,

  progress(table) {
    const counters = readCounters(table);
    return counters && { epochNumber: 0, revision: counters.lastToken };
  },

  beginEpoch(table, known, wallMs) {
    const rows = new Rows(table);
    const saved = rows.load();
    const { epoch: after, lastToken } = saved.counters;
    const above = revisionAfterLoss(Math.max(lastToken, known.revision), wallMs);
    new Machine(rows, saved, () => {}).beginEpoch({ after, above }, toHex(systemRandom.bytes(8)));
    // Restart every countdown, because the lost data may have included a renewal.
    for (const { id } of saved.sessions) rows.deleteCountdown(id);
    return { epochNumber: 0, revision: above };
  },
};
