/**
 * Repairs an authority that has lost a part of its history, as after a restore from a backup. Guards then
 * refuse fresh grants, because their marks are above the new tokens. The era is raised above the mark, so
 * that new tokens pass again.
 *
 * This ends all sessions, and a mark can also be high because a client has invented a number. So the caller must
 * say that the mark is trusted. Raising the era to a mark that is far ahead could use up all eras, so a report
 * beyond `ERA_JUMP_MAX` is refused. Each raise leaves a record.
 */
import { utf8 } from '../../base/bytes.ts';
import { HoldfastError, withOutcome } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import { makeToken, parseToken, type Token, tokenEra } from '../../model/token.ts';
import type { Header } from '../../model/transaction.ts';
import { Interruption, WAIT_OPTIONS, type WaitOptions } from '../call/interruption.ts';
import { type Authority, type Identity, retryUntilAnswered } from './authority.ts';
import { reservedKey } from './keys.ts';

export interface StaleReport {
  /** The era was raised, and new grants pass the mark. */
  readonly raised: boolean;
  readonly era: number;
}

export interface StaleOptions extends WaitOptions {
  /**
   * Raise the era, which ends all sessions. Only if no client can have invented the mark: the guard requires sealed
   * tokens, or an operator has checked it. @default false
   */
  readonly trusted?: boolean | undefined;
}

/** The number of eras that one report may add. Each restore needs one. */
const ERA_JUMP_MAX = 16;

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
    // New tokens are above the mark already: the grant was refused because a newer holder has acted.
    if (makeToken(header.era, header.revision) >= mark) return { raised: false, era: header.era };
    const era = eraAbove(mark, header.era, options);
    const record = { mark: String(mark), from: header.era, to: era, by: by.holder };
    // Repeating is safe: an era that was raised already stays as it is.
    const raised = await ask(() => raiseEra(authority, record)).catch((error) => {
      throw interruption.interrupted ? withOutcome(error, 'unknown') : error;
    });
    return { raised: true, era: raised.era };
  } finally {
    interruption.dispose();
  }
}

/** Errors: `era-regressed` if the mark may be invented. */
function eraAbove(mark: Token, presentEra: number, { trusted }: StaleOptions): number {
  if (!trusted) {
    const text = `the mark ${mark} is above all tokens of the authority, which was restored from older data, unless a client has invented the number. If the guard requires sealed tokens, or an operator has checked the mark, report it with { trusted: true }. If it was invented, remove it (docs/guards, "Invented numbers")`;
    throw new HoldfastError('era-regressed', text, { mark });
  }
  const era = tokenEra(mark) + 1;
  if (era - presentEra > ERA_JUMP_MAX) {
    throw new HoldfastError(
      'era-regressed',
      `the mark ${mark} is ${era - presentEra} eras ahead of the authority; ${ERA_JUMP_MAX} are plausible. Look at the guard's mark before raising the era by hand`,
      { mark },
    );
  }
  return era;
}

async function raiseEra(
  { engine, namespace, clock }: Authority,
  record: { readonly to: number },
): Promise<Header> {
  const raised = await engine.raiseEra(record.to);
  const key = reservedKey(namespace, 'era', String(record.to).padStart(5, '0'));
  const value = utf8(JSON.stringify({ ...record, at: clock.wall() }));
  await engine.txn({ success: [{ type: 'put', key, value }] });
  return raised;
}
