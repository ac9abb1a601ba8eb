/**
 * The name that identifies an authority to guards.
 *
 * Tokens of different authorities cannot be compared. A store that was deleted and created again is a new
 * authority: it counts from 1, while guards still remember the high tokens of the old store. So each store
 * has a random name, every grant contains it, and a guard refuses a grant whose name differs from that of
 * its mark. Copies and backups keep the name and raise the era.
 */
import { text, toHex, utf8 } from '../../base/bytes.ts';
import type { Engine } from '../../engine/contract.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { AUTHORITY_KEY } from '../../model/own-keys.ts';
import type { Header, Operation, RangeOperation } from '../../model/transaction.ts';
import { withTimeout } from '../call/interruption.ts';
import type { Log } from '../call/log.ts';
import { ANSWER_MS_MAX, type Authority, noAnswerError } from './authority.ts';

const NAME = /^[\w.:-]{1,64}$/;
const READ: RangeOperation = { type: 'range', key: AUTHORITY_KEY };

/** Creates the name if the store has none. */
export async function readOrCreateAuthorityName({
  engine,
  random,
}: Pick<Authority, 'engine' | 'random'>): Promise<string> {
  const known = await engine.authorityName?.();
  if (known) return known;
  const { kvs } = await engine.range(READ);
  if (kvs[0]) return text(kvs[0].value);
  const name = toHex(random.bytes(8));
  const { succeeded, results } = await engine.txn({
    compare: [{ key: AUTHORITY_KEY, target: 'create', result: '=', value: 0 }],
    success: [{ type: 'put', key: AUTHORITY_KEY, value: utf8(name) }],
    failure: [READ],
  });
  const [first] = results;
  const stored = !succeeded && first?.type === 'range' ? first.kvs[0] : undefined;
  return stored ? text(stored.value) : name;
}

/** Returns `undefined` if the user of this client may not read the name. Guards then skip the comparison. */
export async function readNameIfAllowed(
  authority: Authority,
  log: Log,
): Promise<string | undefined> {
  try {
    const name = await withTimeout(
      authority.clock,
      readOrCreateAuthorityName(authority),
      ANSWER_MS_MAX,
    );
    if (!name) throw noAnswerError();
    return name;
  } catch (error) {
    if (!HoldfastError.is(error, 'permission-denied')) throw error;
    log(
      'warn',
      'grants of this client carry no authority name, so guards cannot detect another authority: allow the user to read the key',
      {
        key: text(AUTHORITY_KEY),
      },
    );
    return undefined;
  }
}

/**
 * Lets a new store replace a lost one: it takes over the name, and its tokens continue above all earlier
 * ones. The old store must be gone, because two stores with one name would each grant the same lock.
 */
export async function adoptAuthority(
  engine: Engine,
  name: string,
  eraAtLeast: number,
): Promise<Header> {
  if (!NAME.test(name)) {
    throw invalidArgument(
      `${JSON.stringify(name)} is not the name of an authority: take it from the guard's error message`,
    );
  }
  const { era } = (await engine.status()).header;
  await engine.raiseEra(Math.max(era + 1, eraAtLeast));
  const put: Operation = { type: 'put', key: AUTHORITY_KEY, value: utf8(name) };
  return (await engine.txn({ success: [put] })).header;
}
