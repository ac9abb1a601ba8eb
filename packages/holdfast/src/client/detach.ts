/**
 * Locks that outlive their process. `detach` moves a claim to a session of its own, which no process renews by itself. A
 * later process finds the claim through a text. Each move raises the generation, so the text works once, and guards
 * refuse the earlier holders.
 */
import type { Hold } from '../engine/contract.ts';
import { HoldfastError } from '../model/errors.ts';
import { formatGrant, type GrantRecord, parseGrant, validateGrant } from '../model/grant.ts';
import type { ClientContext } from './context.ts';

/** What the text of a detached grant contains. */
export interface DetachedGrant extends GrantRecord {
  readonly lock: string;
  readonly generation: number;
  readonly ttlMs: number;
}

/** Returns the text for a later process. Errors: `grant-lost`. */
export async function detachHold(
  { sessions }: ClientContext,
  {
    grant,
    hold,
    ttlMs,
  }: { readonly grant: GrantRecord; readonly hold: Hold; readonly ttlMs: number },
  signal: AbortSignal,
): Promise<string> {
  const session = await sessions.openUnrenewed(ttlMs, signal);
  try {
    const { type } = await session.send({ type: 'move', id: 1, hold }, signal);
    if (type !== 'done') throw endedError(grant);
    return formatGrant({
      ...grant,
      generation: hold.generation + 1,
      sessionId: session.id,
      ttlMs: session.ttlMs,
    });
  } catch (error) {
    // Otherwise the lock could stay taken for the whole TTL, although no process has the text.
    void sessions.endUnrenewed(session);
    throw error;
  }
}

/** Errors: `token-invalid`. */
export function parseDetached(text: string): DetachedGrant {
  // Callers often pass the name of the lock by mistake.
  const parsed = /^\{/.test(text) ? (parseGrant(text) as Partial<DetachedGrant>) : {};
  if (
    typeof parsed.ttlMs === 'number' &&
    typeof parsed.token === 'number' &&
    parsed.generation &&
    parsed.sessionId
  ) {
    validateGrant(parsed as DetachedGrant);
    return parsed as DetachedGrant;
  }
  const message =
    'this is not the text of a detached grant: pass what `detach` or `holdfast lock take` gave. Without it, `forceRelease` and `holdfast lock break` end a lock';
  throw new HoldfastError('token-invalid', message);
}

export function endedError({ name, token }: Pick<GrantRecord, 'name' | 'token'>): HoldfastError {
  const text = `"${name}", token ${token}: the lock was released or lost, or another process has resumed it`;
  return new HoldfastError('grant-lost', text, { token });
}
