/** Checks whether guards accept new grants. After a restore, they may refuse all of them. */
import type { Token } from '../../model/token.ts';
import { type Finding, fault, ok, warning } from './finding.ts';

const CHECK = 'guard';

/** A grant that was just made. */
export interface FreshGrant {
  readonly token: Token;
  readonly backendId?: string | undefined;
}

/** The highest token of one backend that a guard has admitted. */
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
    const text = `${place} has admitted the token ${higher.token}, and new locks get ${token}, which it refuses`;
    const advice = `was the store restored from a backup? Then run holdfast store advance --above ${higher.token}`;
    return fault(CHECK, text, advice);
  }
  const other = known.find((mark) => !isOwn(mark));
  if (!other) return ok(CHECK, `${place} accepts new locks`);
  const text = `${place} knows locks of another store, ${other.backendId}, and refuses those of this one there`;
  const advice = `use the URL of that store. If it is lost: holdfast store adopt STORE ${other.backendId}`;
  return warning(CHECK, text, advice);
}
