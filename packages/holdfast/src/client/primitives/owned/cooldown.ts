/** A cooldown is an owned lock that's left to expire. */
import { HoldfastError, withOutcome } from '../../../model/errors.ts';
import type { Grant } from '../../grant.ts';
import { withLimits } from '../../limits.ts';
import { RESPONSE_MS_MAX } from '../../session/requests.ts';
import { passToOwner } from './holds.ts';

/** Gives up the grant, but keeps its lock held for `ttlMs`. If this fails, the lock is released. */
export async function startCooldown(
  grant: Grant,
  ttlMs: number,
  signal: AbortSignal | undefined,
): Promise<void> {
  const { context, session, lockRequest, name, token } = grant;
  const untilMs = context.clock.now() + ttlMs;
  const endTask = context.drain.beginTask();
  try {
    const moved = await withLimits(
      context,
      { signal, waitTimeout: RESPONSE_MS_MAX },
      (limit) => passToOwner(context, lockRequest.holds[0]!, { owner: 'cooldown', ttlMs }, limit),
      { until: session.signal },
    );
    if (!moved) {
      const text = `The lock "${name}" was lost before its cooldown started. Try again.`;
      throw new HoldfastError('lock-lost', text, { token });
    }
  } catch (error) {
    // It isn't an error if a very short cooldown expired before the backend could store it.
    const isOver =
      HoldfastError.is(error, 'session-lost') && session.alive && context.clock.now() >= untilMs;
    if (!isOver) throw withOutcome(error, 'unknown');
  } finally {
    // If the lock was transferred, this only cleans up the old lock request. Otherwise it frees the
    // lock.
    const releasing = grant.release();
    if (context.isServerless) await releasing;
    endTask();
  }
}
