/** Advances fencing tokens to the current time after a restore that no client noticed. */

import type { Token } from 'holdfast';
import { TOKENS_PER_MS, tokenByClock } from 'holdfast/internal';
import type { Kv } from '../kv/contract.ts';
import { tokenAt } from '../kv/token.ts';
import type { Header } from '../kv/transaction.ts';

const DAY_MS = 86_400_000;

/**
 * Starts a new epoch, which ends all sessions, and returns the current token. Later tokens will be
 * higher than that token, than `above`, and than a token derived from `wallMs`.
 */
export async function advanceFrom(
  kv: Kv,
  header: Header,
  { wallMs, above }: { readonly wallMs: number; readonly above: Token },
): Promise<Token> {
  // A running client only accepts an epoch number that's higher than any it has seen, but a
  // restored cluster has lost its latest epoch numbers. To skip past them, we use at least the
  // number of days since 2020.
  const days = Math.floor(tokenByClock(wallMs) / TOKENS_PER_MS / DAY_MS);
  const epochNumber = Math.max(header.epochNumber + 1, days);
  const raised = await kv.raiseEpoch(epochNumber, {
    above: Math.max(above, tokenByClock(wallMs)),
  });
  return tokenAt(raised, raised.revision);
}
