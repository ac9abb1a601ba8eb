/**
 * Moves fencing tokens ahead based on the clock, to recover from data loss that the kv couldn't
 * detect.
 */

import type { Token } from 'holdfast';
import { epochNumberByClock, revisionByClock } from 'holdfast/internal';
import type { Kv } from '../kv/contract.ts';
import { tokenAt } from '../kv/token.ts';
import type { Header } from '../kv/transaction.ts';

/** Ends all sessions. Later tokens are above the clock, above `above`, and above the token that is returned. */
export async function advanceFrom(
  kv: Kv,
  header: Header,
  { wallMs, above }: { readonly wallMs: number; readonly above: Token },
): Promise<Token> {
  // Running clients accept only a higher epoch number than they know, and a restored store has forgotten its later epochs.
  const epochNumber = Math.max(header.epochNumber + 1, epochNumberByClock(wallMs));
  const raised = await kv.raiseEpoch(epochNumber, {
    above: Math.max(above, revisionByClock(wallMs)),
  });
  return tokenAt(raised, raised.revision);
}
