/**
 * Repairs an authority that has lost a part of its history, as after a restore from a backup. Guards then
 * refuse fresh grants, because their marks are above the new tokens. Tokens then go on above the mark and
 * the clock, in a new history.
 *
 * This ends all sessions, and a mark can also be high because a client has invented a number. So the caller must
 * say that the mark is trusted. The clock cannot keep tokens rising while they are ahead of it, so a report
 * beyond `DAYS_AHEAD_MAX` is refused.
 */
import { HoldfastError, withOutcome } from '../model/errors.ts';
import { REVISIONS_PER_DAY, revisionByClock } from '../model/new-history.ts';
import { parseToken, type Token } from '../model/token.ts';
import type { ClientContext } from './context.ts';
import { WAIT_OPTIONS, type WaitOptions, withLimits } from './limits.ts';

export interface StaleReport {
  /** Tokens were raised, and new grants pass the mark. */
  readonly raised: boolean;
}

export interface StaleOptions extends WaitOptions {
  /**
   * Raise the tokens, which ends all sessions. Only if no client can have invented the mark: the guard requires sealed
   * tokens, or an operator has checked it. @default false
   */
  readonly trusted?: boolean | undefined;
}

/** How far a mark may be ahead of both the clock and the authority. */
const DAYS_AHEAD_MAX = 7;

export function reportStale(
  context: ClientContext,
  given: Token,
  options: StaleOptions = {},
): Promise<StaleReport> {
  const { engine, requests, clock, log } = context;
  const report = async (signal: AbortSignal): Promise<StaleReport> => {
    const mark = parseToken(given);
    let status = await requests.retry((limit) => engine.status(limit), signal);
    // New tokens are above the mark already: the grant was refused because a newer holder has acted.
    if (status.lastToken >= mark) return { raised: false };
    const byClock = revisionByClock(clock.wall());
    checkMark(mark, Math.max(status.lastToken, byClock), options);
    log(
      'warn',
      `raising the tokens from ${status.lastToken} above the mark ${mark}, which ends all sessions`,
      { mark },
    );
    // Another process may begin a history first, for a lower mark.
    while (status.lastToken < mark) {
      const request = { after: status.history, above: Math.max(mark, byClock) };
      status = await requests
        .retry((limit) => engine.beginHistory(request, limit), signal)
        .catch((error) => {
          throw signal.aborted ? withOutcome(error, 'unknown') : error;
        });
    }
    return { raised: true };
  };
  return withLimits(context, options, report, { names: { ...WAIT_OPTIONS, trusted: 'boolean' } });
}

/** Errors: `history-regressed` if the mark may be invented. */
function checkMark(mark: Token, expected: Token, { trusted }: StaleOptions): void {
  if (!trusted) {
    const text = `the mark ${mark} is above all tokens of the authority, which was restored from older data, unless a client has invented the number. If the guard requires sealed tokens, or an operator has checked the mark, report it with { trusted: true }. If it was invented, remove it (docs/reference/guards.md, "Removing a mark")`;
    throw new HoldfastError('history-regressed', text, { mark });
  }
  if (mark - expected > DAYS_AHEAD_MAX * REVISIONS_PER_DAY) {
    throw new HoldfastError(
      'history-regressed',
      `the mark ${mark} is more than ${DAYS_AHEAD_MAX} days ahead of the clock, so it is probably invented. If it was really granted, run holdfast advance --above ${mark}`,
      { mark },
    );
  }
}
