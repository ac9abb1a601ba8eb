/** Advances fencing tokens to the current time after a restore that no client noticed. */

import type { Token } from 'holdfast';
import { TOKENS_PER_MS, tokenByClock } from 'holdfast/internal';
import type { Kv } from '../kv/contract.ts';
import { tokenAt } from '../kv/token.ts';
import type { Header } from '../kv/transaction.ts';

const DAY_MS = 86_400_000;

/**
 * Ends all sessions. Later tokens will be higher than the clock's token, `above`, and the token that
 * this function returns.
 */
export async function advanceFrom(
  kv: Kv,
  header: Header,
  { wallMs, above }: { readonly wallMs: number; readonly above: Token },
): Promise<Token> {
  // Running clients only accept a higher epoch number than the one they know, and a restored cluster
  // has forgotten its later epochs. So the number is at least the number of days since 2020.
  const days = Math.floor(tokenByClock(wallMs) / TOKENS_PER_MS / DAY_MS);
  const epochNumber = Math.max(header.epochNumber + 1, days);
  const raised = await kv.raiseEpoch(epochNumber, {
    above: Math.max(above, tokenByClock(wallMs)),
  });
  return tokenAt(raised, raised.revision);
}
