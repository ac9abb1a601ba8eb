/** Checks whether guards accept new grants. After a restore, they may reject all of them. */
import type { Token } from '../../model/token.ts';
import { type Finding, fault, ok, warning } from './finding.ts';

const CHECK = 'guard';

/** A grant that was just issued. */
export interface FreshGrant {
  readonly token: Token;
  readonly backendId?: string | undefined;
}

/** The highest fencing token that a guard has accepted from one backend. */
export interface KnownToken {
  readonly token: Token;
  readonly backendId?: string | undefined;
}

export function compareWithGuard(
  place: string,
  known: readonly KnownToken[],
  { token, backendId }: FreshGrant,
): Finding {
  const isOwn = (mark: KnownToken): boolean =>
    !mark.backendId || !backendId || mark.backendId === backendId;
  const higher = known.find((mark) => isOwn(mark) && mark.token >= token);
  if (higher) {
    const text = `${place} has already seen token ${higher.token}, so it rejects new locks, which get token ${token}`;
    const advice = `If the lock backend was restored from a backup, run: holdfast store advance --above ${higher.token}`;
    return fault(CHECK, text, advice);
  }
  const other = known.find((mark) => !isOwn(mark));
  if (!other) return ok(CHECK, `${place} accepts new locks`);
  const text = `${place} expects locks from a different backend (${other.backendId}), so it rejects locks from this one`;
  const advice = `Use that backend's URL. If it's permanently lost, run: holdfast store adopt STORE ${other.backendId}`;
  return warning(CHECK, text, advice);
}
