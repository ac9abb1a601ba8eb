/** Reads and advances the fencing tokens in a directory's table, on behalf of the file layer. */
import { toHex } from '../../base/bytes.ts';
import { systemRandom } from '../../base/node/system.ts';
import { tokenAfterLoss } from '../../model/new-epoch.ts';
import type { StoredTokens } from '../../storage/file/tokens.ts';
import { Machine } from '../local/machine.ts';
import { Rows, readCounters } from './rows.ts';

export const STORED_TOKENS: StoredTokens = {
  readLast: (table) => readCounters(table)?.lastToken,

  beginEpoch(table, known, wallMs) {
    const rows = new Rows(table);
    const saved = rows.load();
    const { epoch: after, lastToken } = saved.counters;
    const above = tokenAfterLoss(Math.max(lastToken, known), wallMs);
    new Machine(rows, saved, () => {}).beginEpoch({ after, above }, toHex(systemRandom.bytes(8)));
    // Restart every countdown, because the lost data may have included a renewal.
    for (const { id } of saved.sessions) rows.deleteCountdown(id);
    return above;
  },
};
