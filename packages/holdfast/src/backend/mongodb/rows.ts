/**
 * Keeps all locks in a single MongoDB document, with a field for each row. Updating several
 * documents atomically would take a transaction, and a client that froze in the middle of one would
 * block everyone else. Each update only checks its own fields, so unrelated locks don't conflict.
 *
 * Fields are grouped by the kind of row, and their names are hex-encoded. With readable names, the
 * document would look like this:
 *
 *     { _id: 'locks', q: { 'qseats/7': VERSION + JSON }, d: { dSESSION: … }, due: { dSESSION: 1799… } }
 */
import { type Clock, inBackground, waitAtMost } from '../../base/clock.ts';
import { compareText } from '../../base/text.ts';
import { ConcurrencyLimit, cancelledBy } from '../../model/concurrency-limit.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Properties } from '../contract.ts';
import {
  type Commit,
  DUE_MAX,
  type Key,
  notInstalledError,
  type Prepared,
  type Range,
  type Row,
  type RowQuery,
  type RowStore,
  type Snapshot,
  VERSION_LENGTH,
} from '../rows/store.ts';
import { isInstalled, LOCKS, PROPERTIES } from './collection.ts';
import { COMMAND_SETTINGS, type Collection, checkTopology, type Db } from './driver.ts';
import { CODES, hasCode, storeError } from './errors.ts';
import { failingStuckWrites } from './stuck-writes.ts';

export interface MongoLink {
  getDb(): Db;
  disconnect(): void;
}

/** An entry from `$objectToArray`. */
type Field<Value = string> = { readonly k: string; readonly v: Value };

interface Found {
  readonly nowMs: number;
  readonly sizeBytes: number;
  readonly rows: readonly (string | null)[];
  readonly listed: readonly Field[];
  readonly due: readonly Field<number>[];
}

const _id = 'locks';
const SIZE = { $bsonSize: '$$ROOT' };
/** About 750 held locks. By 1,000, a request takes the server nearly twice as long as with none. */
const LARGE_BYTES = 256 * 1_024;
/** Half of MongoDB's limit for a document, which leaves room for the largest batch. */
const FULL_BYTES = 8 * 2 ** 20;
/** Without a majority of members, a request would otherwise keep its pooled connection indefinitely. */
const WAIT_MS_MAX = 15_000;
/** How many of the pool's connections our requests may occupy. It leaves room for renewals next to other calls. */
const CONNECTIONS_MAX = 6;
const SETTINGS = {
  ...COMMAND_SETTINGS,
  writeConcern: { w: 'majority', journal: true, wtimeoutMS: WAIT_MS_MAX },
};

export class MongoRows implements RowStore {
  readonly properties: Properties = PROPERTIES;
  /** Every request gets slower as the document grows, so there can't be many counters. */
  readonly counters = 256;
  readonly #link: MongoLink;
  readonly #clock: Clock;
  readonly #requests = new ConcurrencyLimit(CONNECTIONS_MAX);

  constructor(link: MongoLink, clock: Clock) {
    this.#link = link;
    this.#clock = inBackground(clock);
  }

  async prepare(mayCreate: boolean, signal: AbortSignal): Promise<Prepared> {
    const db = this.#link.getDb();
    if (!mayCreate && !(await isInstalled(db))) throw notInstalledError();
    const { hosts } = await checkTopology(db).catch(fail);
    const location = `${hosts.toSorted()}/${db.databaseName}`;
    const { sizeBytes } = await this.#send(() => this.#findLatest({ sizeBytes: SIZE }), signal);
    if (sizeBytes < LARGE_BYTES) return { location };
    const warning = `The MongoDB document that stores all locks has grown to ${Math.round(sizeBytes / 1_024)} KiB. Every lock gets slower as it grows, so hold fewer than about 1,000 locks at once, or keep them in Redis.`;
    return { location, warning };
  }

  async read(query: RowQuery, signal: AbortSignal): Promise<Snapshot> {
    const projection = toProjection(query);
    const find = async () =>
      (!query.mustBeLatest && (await this.#find(projection))) || this.#findLatest(projection);
    return toSnapshot(query, await this.#send(find, signal));
  }

  async swap({ swaps, version }: Commit, signal: AbortSignal): Promise<boolean> {
    const $set: Record<string, unknown> = {};
    const $unset: Record<string, unknown> = {};
    const checks = swaps.map(({ key, expected = '', value, dueMs }) => {
      const [path, duePath] = [toPath(key), `due.${toField(key)}`];
      if (value === null) $unset[path] = $unset[duePath] = '';
      else if (value !== undefined) $set[path] = version + value;
      if (dueMs !== undefined) $set[duePath] = dueMs;
      return { $eq: [{ $substrBytes: [`$${path}`, 0, VERSION_LENGTH] }, { $literal: expected }] };
    });
    const filter = { _id, $expr: { $and: checks } };
    const update = () => this.#locks.updateOne(filter, { $set, $unset });
    return (await this.#send(update, signal)).matchedCount > 0;
  }

  disconnect(): void {
    this.#link.disconnect();
  }

  /**
   * A request keeps its pooled connection even after its caller has given up, so it keeps its slot
   * too. On a dead connection, the response never comes, which is why that wait has a limit.
   */
  async #send<T>(request: () => Promise<T>, signal: AbortSignal): Promise<T> {
    await this.#requests.enter(cancelledBy(signal));
    const sending = Promise.try(() => failingStuckWrites(this.#link.getDb(), request));
    const leave = () => this.#requests.leave();
    waitAtMost(this.#clock, WAIT_MS_MAX, sending).then(leave, leave);
    return await sending.catch(fail);
  }

  get #locks(): Collection<Found> {
    return this.#link.getDb().collection(LOCKS, SETTINGS);
  }

  #find(projection: object): Promise<Found | null> {
    const options = { projection, readConcern: { level: 'majority' }, maxTimeMS: WAIT_MS_MAX };
    return this.#locks.findOne({ _id }, options);
  }

  /**
   * Reads as part of a write, which only the real primary can get acknowledged. The `linearizable`
   * read concern does the same, but waits up to 100 ms for the next journal flush. The write
   * also creates the document if it's missing.
   */
  async #findLatest(projection: object): Promise<Found> {
    const options = { projection, upsert: true, returnDocument: 'after', maxTimeMS: WAIT_MS_MAX };
    return (await this.#locks.findOneAndUpdate({ _id }, { $inc: { reads: 1 } }, options))!;
  }
}

function toProjection({ keys, range }: RowQuery): object {
  const nowMs = { $toDouble: '$$NOW' };
  return {
    nowMs,
    sizeBytes: SIZE,
    rows: keys.map((key) => `$${toPath(key)}`),
    listed: range ? listFields(range) : { $literal: [] },
    due: filterFields('due', { $lte: ['$$this.v', nowMs] }),
  };
}

function toSnapshot({ keys, range }: RowQuery, found: Found): Snapshot {
  const rows = new Map<Key, Row>();
  for (const [at, text] of found.rows.entries()) if (text) rows.set(keys[at]!, toRow(text));
  for (const { k, v } of found.listed) rows.set(toKey(k), toRow(v));
  const listed = found.listed.map(({ k }) => toKey(k)).sort(compareText);
  const due = found.due.toSorted((a, b) => a.v - b.v).slice(0, DUE_MAX);
  return {
    nowMs: found.nowMs,
    // Writes that a majority has acknowledged survive a failover, so every member counts as the same server.
    server: '',
    isFull: found.sizeBytes > FULL_BYTES,
    rows,
    listed: listed.slice(0, range?.limit),
    due: due.map(({ k }) => toKey(k)),
  };
}

function listFields({ prefix, after }: Range): object {
  const hasPrefix = { $eq: [{ $indexOfBytes: ['$$this.k', toField(prefix)] }, 0] };
  return filterFields(prefix[0]!, { $and: [hasPrefix, { $gt: ['$$this.k', toField(after)] }] });
}

function filterFields(group: string, cond: object): object {
  return { $filter: { input: { $objectToArray: { $ifNull: [`$${group}`, {}] } }, cond } };
}

/** Field names can't contain dots. Hexadecimal avoids them, and preserves the keys' order and prefixes. */
const toField = (key: Key): string => `x${Buffer.from(key).toString('hex')}`;
const toKey = (field: string): Key => Buffer.from(field.slice(1), 'hex').toString();
const toPath = (key: Key): string => `${key[0]}.${toField(key)}`;

function toRow(text: string): Row {
  return { version: text.slice(0, VERSION_LENGTH), value: text.slice(VERSION_LENGTH) };
}

function fail(cause: unknown): never {
  if (HoldfastError.is(cause)) throw cause;
  if (!hasCode(cause, CODES.unauthorized)) throw storeError(cause);
  const text = 'To store locks in MongoDB, this user needs the readWrite role on the database.';
  throw new HoldfastError('permission-denied', text, { cause });
}
