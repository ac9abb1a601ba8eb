/**
 * Replaces the value of a key that belongs to a grant: the proclamation of a leader, or the data of a
 * member.
 */
import type { Bytes } from '../base/bytes.ts';
import type { Compare } from '../kv/model/transaction.ts';
import type { Grant } from './grant.ts';
import { untilSessionLost } from './acquire.ts';
import { applyOnceOnSession } from './session/apply.ts';
import type { WaitOptions } from './limits.ts';

/** Returns false if the key no longer exists, or if one of the `conditions` is false. Rejects if the session ends. */
export async function rewrite(
  { session, key, ownership }: Grant,
  value: Bytes,
  options: WaitOptions,
  conditions: readonly Compare[] = [],
): Promise<boolean> {
  const interruption = untilSessionLost(session, undefined);
  try {
    interruption.limit(session.authority.clock, options);
    const put = { type: 'put', key, value, lease: session.id } as const;
    const request = { compare: [ownership(), ...conditions], success: [put] };
    return (await applyOnceOnSession(session, request, interruption)).applied;
  } finally {
    interruption.dispose();
  }
}
