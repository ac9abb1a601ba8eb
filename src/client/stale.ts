/**
 * Repairs an authority that has lost a part of its history, as after a restore from a backup. Guards then
 * refuse fresh grants, because their marks are above the new tokens. Tokens then go on above the mark and
 * the clock, in a new era.
 *
 * This ends all sessions, and a mark can also be high because a client has invented a number. So the caller must
 * say that the mark is trusted. The clock cannot keep tokens rising while they are ahead of it, so a report
 * beyond `DAYS_AHEAD_MAX` is refused. Each raise leaves a record.
 */
import { utf8 } from '../base/bytes.ts';
import { HoldfastError, withOutcome } from '../model/errors.ts';
import { REVISIONS_PER_DAY, revisionByClock } from '../model/new-history.ts';
import { checkOptions } from '../model/options.ts';
import { parseToken, type Token, tokenAt } from '../model/token.ts';
import type { Header } from '../kv/model/transaction.ts';
import { Interruption, WAIT_OPTIONS, type WaitOptions } from './limits.ts';
import { type Authority, type Identity, retryUntilAnswered } from './recipes/authority/authority.ts';
import { reservedKey } from '../engine/etcd/keys.ts';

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

export async function reportStale(
  authority: Authority,
  given: Token,
  by: Identity,
  options: StaleOptions = {},
): Promise<StaleReport> {
  const mark = parseToken(given);
  checkOptions(options, { ...WAIT_OPTIONS, trusted: 'boolean' });
  const interruption = new Interruption().limit(authority.clock, options);
  const ask = <T extends object>(send: () => Promise<T>): Promise<T> =>
    retryUntilAnswered(authority, send, interruption);
  try {
    const { header } = await ask(() => authority.engine.status());
    const newest = tokenAt(header, header.revision);
    // New tokens are above the mark already: the grant was refused because a newer holder has acted.
    if (newest >= mark) return { raised: false };
    const byClock = revisionByClock(authority.clock.wall());
    checkMark(mark, Math.max(newest, byClock), options);
    const record = { mark, from: newest, to: Math.max(mark, byClock), by: by.holder };
    // Repeating is safe: an era that was raised already stays as it is.
    await ask(() => raiseEra(authority, header.era + 1, record)).catch((error) => {
      throw interruption.interrupted ? withOutcome(error, 'unknown') : error;
    });
    return { raised: true };
  } finally {
    interruption.dispose();
  }
}

/** Errors: `era-regressed` if the mark may be invented. */
function checkMark(mark: Token, expected: Token, { trusted }: StaleOptions): void {
  if (!trusted) {
    const text = `the mark ${mark} is above all tokens of the authority, which was restored from older data, unless a client has invented the number. If the guard requires sealed tokens, or an operator has checked the mark, report it with { trusted: true }. If it was invented, remove it (docs/guards, "Invented numbers")`;
    throw new HoldfastError('era-regressed', text, { mark });
  }
  if (mark - expected > DAYS_AHEAD_MAX * REVISIONS_PER_DAY) {
    throw new HoldfastError(
      'era-regressed',
      `the mark ${mark} is more than ${DAYS_AHEAD_MAX} days ahead of the clock, so it is probably invented. If it was really granted, run holdfast advance --above ${mark}`,
      { mark },
    );
  }
}

async function raiseEra(
  { engine, namespace, clock }: Authority,
  era: number,
  record: { readonly to: Token },
): Promise<Header> {
  const raised = await engine.raiseEra(era, { above: record.to });
  const key = reservedKey(namespace, 'era', String(era).padStart(5, '0'));
  const value = utf8(JSON.stringify({ ...record, at: clock.wall() }));
  await engine.txn({ success: [{ type: 'put', key, value }] });
  return raised;
}
