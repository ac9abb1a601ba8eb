/** Logs which lock a call waits for, its holder, and for how long. */
import { LONG_WAIT_MS } from '../../log.ts';
import type { Session } from '../../session/session.ts';
import { type ClaimRecord, describeClaim } from '../../../engine/etcd/claim.ts';

/**
 * A hint for a wait behind a claim of the same process. Two of its tasks may wait for each other for ever, or one task
 * for itself. The claim may also belong to a lost session, most often because of a lock-delay.
 */
const SAME_PROCESS_HINT =
  ', a task of this same process: does it wait for this one? If it has lost its session, this wait ends by itself';

interface Wait {
  readonly name: string;
  /** Describes the claim before this one. */
  readonly predecessor: () => ClaimRecord | undefined | Promise<ClaimRecord | undefined>;
  /** It is normal that a candidate waits for long. */
  readonly isStandby?: boolean;
}

/** Logs a long wait once. Call the returned function when the wait ends. */
export function logWait(session: Session, { name, predecessor, isStandby }: Wait): () => void {
  const { identity, log } = session;
  const { clock } = session.authority;
  const sinceMs = clock.now();
  let isOver = false;
  const report = async (): Promise<void> => {
    const claim = await predecessor();
    if (isOver) return;
    const waitedMs = Math.round(clock.now() - sinceMs);
    const behind = claim ? `, behind ${describeClaim(claim)}` : '';
    const own =
      claim?.host === identity.host && claim.pid === identity.pid ? SAME_PROCESS_HINT : '';
    const { holder, heldSinceMs } = claim ?? {};
    const fields = { name, waitedMs, holder, heldSinceMs, ...(isStandby && { isStandby }) };
    log('info', `waiting for "${name}"${behind}${isStandby ? '' : own}`, fields);
  };
  const cancel = clock.wakeAt(sinceMs + LONG_WAIT_MS, () => void report().catch(() => {}));
  return () => {
    isOver = true;
    cancel();
  };
}
