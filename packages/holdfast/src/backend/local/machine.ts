/**
 * The backend contract as a pure state machine, with no promises, timers, or I/O. The memory and
 * directory backends run it directly, and every other backend is tested against it. The caller
 * decides when sessions expire.
 */
import { utf8 } from '../../base/bytes.ts';
import { compareText } from '../../base/text.ts';
import type {
  Batch,
  EpochRequest,
  Hold,
  LockRequest,
  LockRequestId,
  Mode,
  Notice,
  OpenedSession,
  Operation,
  Page,
  Query,
  Queue,
  RequestOperation,
  Result,
  SessionId,
  Status,
  StoredRecord,
  WriteOperation,
} from '../contract.ts';
import type { Counters, LocalSessionRequest, Place, Saved, SessionRow, Tables } from './tables.ts';

/** A change that followers must be told about once it's durable. */
export type Event =
  | { readonly type: 'notice'; readonly session: SessionId; readonly notice: Notice }
  | { readonly type: 'holders'; readonly name: string }
  | { readonly type: 'record'; readonly key: string };

interface SessionState {
  readonly row: SessionRow;
  readonly lockRequests: Map<LockRequestId, Place[]>;
  readonly ephemeralKeys: Set<string>;
}

/** Both maps are keyed by token, oldest first. Every holder is older than every waiter. */
interface QueueState {
  readonly holders: Map<number, Place>;
  readonly waiters: Map<number, Place>;
}

const DONE: Result = { type: 'done' };
const NOT_HELD: Result = { type: 'not-held' };
export const NO_SPACE = {
  type: 'rejected',
  code: 'no-space',
  message: 'The store is full. Release locks, delete records, or free up disk space.',
} as const;
/** A full store still opens sessions, because deletes need one. This caps the space they use. */
const EMPTY_SESSIONS_MAX = 128;

export class Machine {
  readonly #tables: Tables;
  readonly #counters: Counters;
  readonly #onEvent: (event: Event) => void;
  readonly #sessions = new Map<SessionId, SessionState>();
  readonly #queues = new Map<string, QueueState>();

  constructor(tables: Tables, saved: Saved, onEvent: (event: Event) => void) {
    this.#tables = tables;
    this.#counters = { ...saved.counters };
    this.#onEvent = onEvent;
    for (const row of saved.sessions) this.#addSession(row);
    for (const place of saved.places.toSorted((a, b) => a.token - b.token)) this.#addPlace(place);
    for (const { session, key } of saved.ephemeral) this.#session(session).ephemeralKeys.add(key);
  }

  get canOpen(): boolean {
    if (!this.#tables.isFull) return true;
    const empty = [...this.#sessions.values()].filter(
      ({ lockRequests, ephemeralKeys }) => lockRequests.size + ephemeralKeys.size === 0,
    );
    return empty.length < EMPTY_SESSIONS_MAX;
  }

  open({ ttlMs, life, by, opener }: LocalSessionRequest): OpenedSession {
    const { backendId, epoch } = this.#counters;
    const id = `${epoch}-${++this.#counters.lastSession}`;
    const row = { id, epoch, ttlMs, life, by, opener, number: 0, results: [] };
    this.#addSession(row);
    this.#tables.saveSession(row);
    this.#tables.saveCounters(this.#counters);
    return { id, ttlMs, backendId, epoch };
  }

  isLive(id: SessionId): boolean {
    return this.#sessions.get(id)?.row.epoch === this.#counters.epoch;
  }

  end(id: SessionId, wallMs: number): void {
    const session = this.#sessions.get(id);
    if (!session) return;
    for (const lockRequest of session.lockRequests.keys())
      this.#release(session, lockRequest, wallMs);
    for (const key of session.ephemeralKeys) this.#deleteRecord(key);
    this.#sessions.delete(id);
    this.#tables.deleteSession(id);
  }

  /** Returns `undefined` if the session is gone or the batch number is out of sequence. */
  apply({ session: id, number, operations }: Batch, wallMs: number): readonly Result[] | undefined {
    if (!this.isLive(id)) return undefined;
    const session = this.#session(id);
    const { row } = session;
    if (number === row.number) return row.results;
    if (number !== row.number + 1) return undefined;
    row.number = number;
    row.results = operations.map((operation) => this.#applyOne(session, operation, wallMs));
    this.#tables.saveSession(row);
    this.#tables.saveCounters(this.#counters);
    return row.results;
  }

  /** Returns `undefined` if the session is gone. */
  notices(id: SessionId): Notice[] | undefined {
    return this.isLive(id)
      ? noticesOf([...this.#session(id).lockRequests.values()].flat())
      : undefined;
  }

  holders(name: string): LockRequest[] {
    return this.#describe(this.#queues.get(name)?.holders);
  }

  queues(query: Query): Page<Queue> {
    const names =
      'exactly' in query
        ? query.exactly.filter((name) => this.#queues.has(name))
        : [...this.#queues.keys()]
            .filter(
              (name) => name.startsWith(query.prefix) && compareText(name, query.after ?? '') > 0,
            )
            .sort(compareText);
    return this.#page(query, names, (name) => ({
      name,
      holders: this.holders(name),
      waiters: this.#describe(this.#queues.get(name)?.waiters),
    }));
  }

  records(query: Query): Page<StoredRecord> {
    const rows =
      'exactly' in query
        ? query.exactly.flatMap((key) => this.#tables.getRecord(key) ?? [])
        : this.#tables.listRecords({ ...query, limit: query.limit + 1 });
    return this.#page(query, rows, ({ key, value, version }) => ({ key, value, version }));
  }

  status(): Status {
    const { backendId, epoch, lastToken } = this.#counters;
    return { backendId, epoch, lastToken };
  }

  /** Returns whether a new epoch was started. */
  beginEpoch({ after, above, backendId }: EpochRequest, epoch: string): boolean {
    const counters = this.#counters;
    if (after !== counters.epoch) return false;
    counters.epoch = epoch;
    counters.backendId = backendId ?? counters.backendId;
    counters.lastToken = Math.max(counters.lastToken, above);
    this.#tables.saveCounters(counters);
    for (const { waiters } of this.#queues.values()) {
      for (const place of waiters.values()) this.#markEnded(place);
      waiters.clear();
    }
    return true;
  }

  /**
   * Returns whether a full store must reject the operation. Shrinking a record is allowed.
   * Rewriting it at the same size isn't, because that could repeat until the disk reserve runs out.
   */
  #needsRoom(operation: Operation): boolean {
    if (operation.type !== 'write')
      return operation.type !== 'release' && operation.type !== 'break';
    const sizeOf = (text = '') => utf8(text).length;
    return operation.changes.some(
      ({ key, value }) =>
        value !== null && sizeOf(value) >= sizeOf(this.#tables.getRecord(key)?.value),
    );
  }

  #applyOne(session: SessionState, operation: Operation, wallMs: number): Result {
    if (this.#tables.isFull && this.#needsRoom(operation)) return NO_SPACE;
    switch (operation.type) {
      case 'request':
        return this.#request(session, operation, wallMs);
      case 'release':
        return this.#release(session, operation.id, wallMs);
      case 'proclaim':
        return this.#proclaim(session, operation.id, operation.value);
      case 'move':
        return this.#move(session, operation.id, operation.hold);
      case 'break':
        return this.#break(operation.hold, operation.note, wallMs);
      case 'write':
        return this.#write(session, operation);
    }
  }

  #request(
    { row }: SessionState,
    { id, names, mode, wait, value }: RequestOperation,
    wallMs: number,
  ): Result {
    if (!wait && !names.every((name) => this.#isFree(name, mode))) return { type: 'busy' };
    const token = ++this.#counters.lastToken;
    const places = names.map((name) => {
      const place: Place = {
        session: row.id,
        id,
        name,
        token,
        generation: 0,
        mode,
        value,
        sinceMs: wallMs,
        state: 'waiting',
      };
      if (this.#isFree(name, mode)) this.#markHeld(place, wallMs);
      else this.#tables.savePlace(place);
      this.#addPlace(place);
      if (this.#queues.get(name)!.waiters.size === 1) this.#onEvent({ type: 'holders', name });
      return place;
    });
    return { type: 'requested', token, notices: noticesOf(places) };
  }

  #release({ lockRequests }: SessionState, id: LockRequestId, wallMs: number): Result {
    for (const place of lockRequests.get(id) ?? []) {
      if (place.state !== 'ended') this.#leaveQueue(place, wallMs);
      this.#tables.deletePlace(place);
    }
    lockRequests.delete(id);
    return DONE;
  }

  #proclaim({ lockRequests }: SessionState, id: LockRequestId, value: string): Result {
    const place = lockRequests.get(id)?.[0];
    if (place?.state !== 'held') return NOT_HELD;
    place.value = value;
    this.#tables.savePlace(place);
    this.#onEvent({ type: 'holders', name: place.name });
    return DONE;
  }

  #move({ row }: SessionState, id: LockRequestId, hold: Hold): Result {
    const place = this.#findLive(hold);
    if (!place) return NOT_HELD;
    const moved = { ...place, session: row.id, id, generation: place.generation + 1 };
    this.#markEnded(place);
    this.#addPlace(moved);
    this.#tables.savePlace(moved);
    this.#onEvent({ type: 'holders', name: place.name });
    return DONE;
  }

  #break(hold: Hold, note: string, wallMs: number): Result {
    const place = this.#find(hold);
    if (!place) return NOT_HELD;
    this.#markEnded(place, this.#tables.isFull ? undefined : note);
    this.#leaveQueue(place, wallMs);
    return DONE;
  }

  #write({ row, ephemeralKeys }: SessionState, { expect, holds, changes }: WriteOperation): Result {
    if (!holds.every((hold) => this.#findLive(hold))) return NOT_HELD;
    const isUnchanged = expect.every(
      ({ key, version }) => (this.#tables.getRecord(key)?.version ?? 0) === version,
    );
    if (!isUnchanged) return { type: 'conflict' };
    const version = ++this.#counters.lastToken;
    for (const { key, value, isEphemeral } of changes) {
      if (value === null) {
        this.#deleteRecord(key);
        continue;
      }
      this.#beforeChange(key);
      if (isEphemeral) ephemeralKeys.add(key);
      this.#tables.saveRecord({ key, value, version, session: isEphemeral ? row.id : undefined });
    }
    return { type: 'written', version };
  }

  #deleteRecord(key: string): void {
    this.#beforeChange(key);
    this.#tables.deleteRecord(key);
  }

  /** Detaches a record from the session that wrote it, if any, and reports the change. */
  #beforeChange(key: string): void {
    const owner = this.#tables.getRecord(key)?.session;
    if (owner !== undefined) this.#session(owner).ephemeralKeys.delete(key);
    this.#onEvent({ type: 'record', key });
  }

  #isFree(name: string, mode: Mode): boolean {
    const queue = this.#queues.get(name);
    return !queue || (queue.waiters.size === 0 && fits(mode, queue));
  }

  /**
   * Removes a request from its queue, and grants the lock to as many of the oldest waiters as fit.
   */
  #leaveQueue({ name, token }: Place, wallMs: number): void {
    const queue = this.#queues.get(name)!;
    if (queue.holders.delete(token)) this.#onEvent({ type: 'holders', name });
    queue.waiters.delete(token);
    for (const next of queue.waiters.values()) {
      if (!fits(next.mode, queue)) break;
      this.#markHeld(next, wallMs);
      queue.waiters.delete(next.token);
      queue.holders.set(next.token, next);
      this.#notify(next);
    }
    if (queue.holders.size === 0) this.#queues.delete(name);
  }

  #markHeld(place: Place, wallMs: number): void {
    place.state = 'held';
    place.heldSinceMs = wallMs;
    if (typeof place.mode === 'object') place.slot = freeSlot(this.#queues.get(place.name));
    this.#tables.savePlace(place);
    this.#onEvent({ type: 'holders', name: place.name });
  }

  #markEnded(place: Place, note?: string): void {
    place.state = 'ended';
    place.note = note;
    this.#tables.savePlace(place);
    this.#notify(place);
  }

  #notify(place: Place): void {
    this.#onEvent({ type: 'notice', session: place.session, notice: noticeOf(place) });
  }

  #find({ name, token, generation }: Hold): Place | undefined {
    const place = this.#queues.get(name)?.holders.get(token);
    return place?.generation === generation ? place : undefined;
  }

  /**
   * Like `#find`, but ignores holders from before a data loss, because the lost data may have given
   * their lock to someone else.
   */
  #findLive(hold: Hold): Place | undefined {
    const place = this.#find(hold);
    return place && this.isLive(place.session) ? place : undefined;
  }

  #session(id: SessionId): SessionState {
    return this.#sessions.get(id)!;
  }

  #addSession(row: SessionRow): void {
    this.#sessions.set(row.id, { row, lockRequests: new Map(), ephemeralKeys: new Set() });
  }

  #addPlace(place: Place): void {
    const { lockRequests } = this.#session(place.session);
    lockRequests.set(place.id, [...(lockRequests.get(place.id) ?? []), place]);
    if (place.state === 'ended') return;
    const queue = this.#queues.get(place.name) ?? { holders: new Map(), waiters: new Map() };
    this.#queues.set(place.name, queue);
    (place.state === 'held' ? queue.holders : queue.waiters).set(place.token, place);
  }

  #describe(places: ReadonlyMap<number, Place> | undefined): LockRequest[] {
    return Array.from(places?.values() ?? [], (place) => {
      const { token, generation, session, mode, slot, value, sinceMs, heldSinceMs } = place;
      const { by } = this.#session(session).row;
      return { token, generation, session, mode, slot, value, sinceMs, heldSinceMs, ...by };
    });
  }

  #page<F, T>(query: Query, found: readonly F[], toItem: (one: F) => T): Page<T> {
    const limit = 'limit' in query ? query.limit : found.length;
    const items = found.slice(0, limit).map(toItem);
    return { epoch: this.#counters.epoch, items, hasMore: found.length > limit };
  }
}

/**
 * Returns whether a request can share the lock with its current holders. They all have the same
 * kind of mode, so checking the first is enough.
 */
function fits(mode: Mode, { holders }: QueueState): boolean {
  const [first] = holders.values();
  if (!first) return true;
  if (typeof mode === 'object')
    return typeof first.mode === 'object' && holders.size < mode.permits;
  return mode === 'shared' && first.mode === 'shared';
}

function freeSlot(queue: QueueState | undefined): number {
  const taken = new Set(Array.from(queue?.holders.values() ?? [], ({ slot }) => slot));
  let slot = 0;
  while (taken.has(slot)) slot++;
  return slot;
}

function noticesOf(places: readonly Place[]): Notice[] {
  return places.filter(({ state }) => state !== 'waiting').map(noticeOf);
}

function noticeOf({ id, name, state, slot, note }: Place): Notice {
  return state === 'held' ? { id, name, state, slot } : { id, name, state: 'ended', note };
}
