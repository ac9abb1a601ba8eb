/** Reads the oldest keys below a prefix, to name a holder. Thousands of calls may time out at once, so they share reads. */
import { type Bytes, binaryString } from '../../../base/bytes.ts';
import { SharedReads } from '../../../base/shared-reads.ts';
import { prefixRange } from '../../../kv/model/range.ts';
import type { RangeResult } from '../../../kv/model/transaction.ts';
import { ANSWER_MS_MAX, type Authority, noAnswerError } from '../authority/authority.ts';
import { withTimeout } from '../../limits.ts';

/** More than one, because some may belong to locks below this name. */
const KEYS_READ = 8;
const READS = new WeakMap<Authority, SharedReads<RangeResult>>();

/** Tries once. Errors: `unavailable`. */
export function readOldest(authority: Authority, prefix: Bytes): Promise<RangeResult> {
  const reads = READS.get(authority) ?? new SharedReads();
  READS.set(authority, reads);
  return reads.get(binaryString(prefix), async () => {
    const order = { sortTarget: 'create', sortOrder: 'ascend' } as const;
    const reading = authority.engine.range({ ...prefixRange(prefix), ...order, limit: KEYS_READ });
    // Later reads wait for this one.
    const result = await withTimeout(authority.clock, reading, ANSWER_MS_MAX);
    if (!result) throw noAnswerError();
    return result;
  });
}
