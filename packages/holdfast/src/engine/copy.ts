/**
 * Copies records and holders from one engine to another, whose tokens then go on above those of the first.
 *
 * A grant of the source is not valid at the target. But its lock stays taken there for the rest of its session, so a
 * cooldown lasts, and the holder stops before the next one starts. Waiters are not copied.
 */
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { REVISIONS_PER_MS } from '../model/new-history.ts';
import { SIGNER_KEY } from '../model/signer-key.ts';
import {
  type Batch,
  type Change,
  type Claim,
  type Engine,
  LIMITS,
  type Operation,
  type SessionRequest,
  type Status,
  type StoredRecord,
} from './contract.ts';
import { readPages } from './pages.ts';

export interface CopyOptions {
  /** Allow a target that has data. Records with the same key are overwritten. */
  readonly intoNonEmpty?: boolean | undefined;
}

export interface Copied {
  readonly records: number;
  readonly holders: number;
}

/** The client's records that end with a session: refusals, summaries, farewells, acquires over HTTP and running ticks. A copy would never end. */
const EPHEMERAL = /\.holdfast\/(refused|summary|farewell|http|schedule\/[^/]+)\//;
const SESSION: SessionRequest = {
  ttlMs: 60_000,
  life: 'ttl',
  by: { holder: 'holdfast store copy', host: '', pid: 0 },
  namespace: '',
};
/** Long enough to make the claim. */
const TTL_MS_MIN = 5_000;
/** A directory lifts its tokens to the clock at each opening. This leaves an hour for the next attempt. */
const ADVICE_MARGIN = 3_600_000 * REVISIONS_PER_MS;

/** After a failure the target may hold a part of the data. Errors: `conflict` if the source changes meanwhile. */
export async function copy(
  from: Engine,
  to: Engine,
  { intoNonEmpty }: CopyOptions = {},
): Promise<Copied> {
  if (!intoNonEmpty) await ensureEmpty(to);
  const before = await from.status();
  await continueTokens(to, before);
  const records = await copyRecords(from, to);
  const holders = await copyHolders(from, to);
  await ensureUnchanged(from, before, records);
  return { records, holders };
}

async function ensureEmpty(engine: Engine): Promise<void> {
  const first = { prefix: '', limit: 1 };
  const pages = await Promise.all([engine.records(first), engine.queues(first)]);
  if (pages.every(({ items }) => items.length === 0)) return;
  throw invalidArgument(
    'the target has records or locks: copy into an empty one, or pass --into-non-empty',
  );
}

async function continueTokens(to: Engine, { lastToken, authority }: Status): Promise<void> {
  const continues = (target: Status): boolean =>
    target.lastToken >= lastToken && (!authority || target.authority === authority);
  const target = await to.status();
  if (continues(target)) return;
  const request = { after: target.history, above: lastToken, authority };
  const begun = await to.beginHistory(request).catch(async (error) => {
    // A tenant may take the name, but not raise the tokens. An administrator can do that before the copy.
    if (!HoldfastError.is(error, 'permission-denied')) throw error;
    const present = await to.status();
    if (continues(present)) return present;
    const text = `this user may not raise the tokens of the target, or rename it: as root, run holdfast store advance --above ${lastToken + ADVICE_MARGIN} there, and copy again as a user that may write all keys`;
    throw new HoldfastError('permission-denied', text, { cause: error });
  });
  if (continues(begun)) return;
  throw new HoldfastError(
    'conflict',
    'another process has raised the tokens of the target: try again',
  );
}

async function copyRecords(from: Engine, to: Engine): Promise<number> {
  const { id: session } = await to.open(SESSION);
  let [number, count] = [0, 0];
  for await (const changes of toWrites(lastingRecords(from))) {
    await to.renew(session);
    await apply(
      to,
      { session, number: ++number },
      { type: 'write', expect: [], holds: [], changes },
    );
    count += changes.length;
  }
  await to.end(session);
  return count;
}

async function* lastingRecords(engine: Engine): AsyncGenerator<StoredRecord> {
  for await (const page of readPages((query) => engine.records(query), '')) {
    for (const record of page) {
      // Other clients of etcd may have stored bytes that are no text.
      if (engine.properties.name === 'etcd' && /[\0\ufffd]/.test(record.value)) {
        throw invalidArgument(
          `the value of ${JSON.stringify(record.key)} is not text: it can be copied only to a server`,
        );
      }
      if (!EPHEMERAL.test(record.key) && record.key !== SIGNER_KEY) yield record;
    }
  }
}

async function* toWrites(records: AsyncIterable<StoredRecord>): AsyncGenerator<Change[]> {
  let changes: Change[] = [];
  let bytes = 0;
  for await (const { key, value } of records) {
    const size = Buffer.byteLength(key + value);
    if (size > LIMITS.batchBytes || Buffer.byteLength(key) > LIMITS.keyBytes) {
      throw invalidArgument(
        `${JSON.stringify(key)} is too large for a record: it can be copied only to a server`,
      );
    }
    if (changes.length === LIMITS.items || bytes + size > LIMITS.batchBytes) {
      yield changes;
      [changes, bytes] = [[], 0];
    }
    changes.push({ key, value });
    bytes += size;
  }
  if (changes.length > 0) yield changes;
}

async function copyHolders(from: Engine, to: Engine): Promise<number> {
  let count = 0;
  for await (const page of readPages((query) => from.queues(query), '', LIMITS.items)) {
    // Only this kind of query tells how long the sessions last.
    const { items } = await from.queues({ exactly: page.map(({ name }) => name) });
    for (const { name, holders } of items) {
      // A transaction that holds a name has no token, and no session to copy.
      const claims = holders.filter(({ token }) => token > 0);
      for (const holder of claims) await copyHolder(to, name, holder);
      count += claims.length;
    }
  }
  return count;
}

async function copyHolder(to: Engine, name: string, claim: Claim): Promise<void> {
  const { holder = SESSION.by.holder, host = '', pid = 0, mode, value, ttlLeftMs = 0 } = claim;
  const ttlMs = Math.max(Math.ceil(ttlLeftMs), TTL_MS_MIN);
  const { id: session } = await to.open({ ...SESSION, ttlMs, by: { holder, host, pid } });
  await apply(
    to,
    { session, number: 1 },
    { type: 'claim', id: 1, names: [name], mode, value, wait: false },
  );
}

async function apply(
  to: Engine,
  batch: Omit<Batch, 'operations'>,
  operation: Operation,
): Promise<void> {
  const [result] = await to.apply({ ...batch, operations: [operation] });
  if (result?.type === 'refused')
    throw new HoldfastError(result.code, result.message, { outcome: 'unknown' });
  if (result?.type === 'busy' && operation.type === 'claim') {
    throw new HoldfastError('conflict', `"${operation.names[0]}" is held in both stores`, {
      outcome: 'unknown',
    });
  }
}

/** Claims and puts draw tokens. Deletes may not, so the records are counted again. */
async function ensureUnchanged(from: Engine, before: Status, records: number): Promise<void> {
  let count = 0;
  for await (const _ of lastingRecords(from)) count++;
  const { history, lastToken } = await from.status();
  if (count === records && history === before.history && lastToken === before.lastToken) return;
  const text =
    'the source changed while it was copied: stop its users, empty the target, and begin again';
  throw new HoldfastError('conflict', text, { outcome: 'unknown' });
}
