/**
 * A complete in-memory backend that uses only the public contract. It favors clarity over speed:
 * all lock requests live in one list, and every stream rereads its whole state after each change.
 */
import { randomBytes } from 'node:crypto';
import { type Clock, HoldfastError, type Token } from 'holdfast';
import {
  type Backend,
  type Batch,
  compareText,
  type EpochRequest,
  type Hold,
  type LockRequest,
  type LockRequestId,
  Mailbox,
  type Mode,
  type Notice,
  type OpenedSession,
  type Operation,
  type Page,
  type Query,
  type Queue,
  type RecordUpdate,
  type RequestOperation,
  type Result,
  type SessionId,
  type SessionRequest,
  type Status,
  type StoredRecord,
  sessionEnded,
  type WriteOperation,
} from 'holdfast/backend';

interface Session extends SessionRequest {
  readonly id: SessionId;
  readonly epoch: string;
  expiry?: { readonly atMs: number; cancel(): void };
  lastBatch: { readonly number: number; readonly results: readonly Result[] };
}

/**
 * A request's position in one lock's queue. An ended request stays in the list until it's released,
 * so that its session can still be notified.
 */
interface Place extends Hold {
  readonly session: Session;
  readonly id: LockRequestId;
  readonly mode: Mode;
  readonly sinceMs: number;
  state: 'waiting' | 'held' | 'ended';
  value: string | undefined;
  slot?: number;
  note?: string;
  heldSinceMs?: number;
}

export class SmallBackend implements Backend {
  readonly properties = { name: 'small', allowsPermanentRecords: false };
  /** Set this to emulate a full disk. */
  isFull = false;
  readonly #clock: Clock;
  readonly #status = { backendId: randomId(), epoch: randomId(), lastToken: 0 };
  readonly #sessions = new Map<SessionId, Session>();
  readonly #records = new Map<
    string,
    { value: string; version: Token; owner: SessionId | undefined }
  >();
  readonly #streams = new Set<Mailbox<'changed'>>();
  /** The requests for all locks, sorted by token. */
  #places: Place[] = [];
  #isClosed = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  async open(request: SessionRequest): Promise<OpenedSession> {
    const { backendId, epoch } = this.#status;
    const id = randomId();
    this.#checkOpen();
    this.#sessions.set(id, { ...request, id, epoch, lastBatch: { number: 0, results: [] } });
    await this.renew(id);
    return { id, ttlMs: request.ttlMs, backendId, epoch };
  }

  async renew(id: SessionId): Promise<void> {
    const session = this.#liveSession(id);
    const atMs = this.#clock.now() + session.ttlMs;
    session.expiry?.cancel();
    // The timer runs in the background, because a backend must not keep the process alive.
    session.expiry = { atMs, cancel: this.#clock.wakeAt(atMs, () => void this.end(id), true) };
  }

  async end(id: SessionId): Promise<void> {
    this.#checkOpen();
    this.#sessions.get(id)?.expiry?.cancel();
    this.#sessions.delete(id);
    for (const [key, { owner }] of this.#records) if (owner === id) this.#records.delete(key);
    this.#remove(({ session }) => session.id === id);
    this.#wakeStreams();
  }

  async apply({ session: id, number, operations }: Batch): Promise<readonly Result[]> {
    const session = this.#liveSession(id);
    if (number === session.lastBatch.number) return session.lastBatch.results;
    if (number !== session.lastBatch.number + 1) throw sessionEnded(id);
    const results = operations.map((operation) => this.#applyOne(session, operation));
    session.lastBatch = { number, results };
    this.#wakeStreams();
    return results;
  }

  notices(id: SessionId, signal: AbortSignal): AsyncIterable<readonly Notice[]> {
    return this.#follow(signal, () => {
      const own = this.#liveSession(id);
      return toNotices(this.#places.filter(({ session }) => session === own));
    });
  }

  async queues(query: Query): Promise<Page<Queue>> {
    const names = this.#places.filter(({ state }) => state !== 'ended').map(({ name }) => name);
    return this.#page(query, new Set(names), (name) => ({
      name,
      holders: this.#describe(name, 'held'),
      waiters: this.#describe(name, 'waiting'),
    }));
  }

  async records(query: Query): Promise<Page<StoredRecord>> {
    return this.#page(query, new Set(this.#records.keys()), (key) => {
      const { value, version } = this.#records.get(key)!;
      return { key, value, version };
    });
  }

  followHolders(name: string, signal: AbortSignal): AsyncIterable<readonly LockRequest[]> {
    return this.#follow(signal, () => this.#describe(name, 'held'));
  }

  followRecords(prefix: string, signal: AbortSignal): AsyncIterable<RecordUpdate> {
    return this.#follow(signal, async () => {
      const { epoch, items } = await this.records({ prefix, limit: Infinity });
      return { epoch, isWhole: true, records: items, deleted: [] };
    });
  }

  async status(): Promise<Status> {
    this.#checkOpen();
    return { ...this.#status };
  }

  async beginEpoch({ after, above, backendId }: EpochRequest): Promise<Status> {
    this.#checkOpen();
    const status = this.#status;
    if (after === status.epoch) {
      status.epoch = randomId();
      status.backendId = backendId ?? status.backendId;
      status.lastToken = Math.max(status.lastToken, above);
      this.#remove(({ state }) => state === 'waiting');
      this.#wakeStreams();
    }
    return { ...status };
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    for (const { expiry } of this.#sessions.values()) expiry?.cancel();
    this.#wakeStreams();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #applyOne(session: Session, operation: Operation): Result {
    if (this.isFull && needsRoom(operation))
      return { type: 'rejected', code: 'no-space', message: 'the store is full' };
    switch (operation.type) {
      case 'request':
        return this.#request(session, operation);
      case 'write':
        return this.#write(session, operation);
      case 'release':
        this.#remove((place) => place.session === session && place.id === operation.id);
        return { type: 'done' };
      case 'proclaim': {
        const place = this.#places.find(
          (one) => one.session === session && one.id === operation.id,
        );
        if (place?.state !== 'held') return { type: 'not-held' };
        place.value = operation.value;
        return { type: 'done' };
      }
      case 'move': {
        const place = this.#findHolder(operation.hold);
        if (!place || !this.#isLive(place.session)) return { type: 'not-held' };
        const moved = { ...place, session, id: operation.id, generation: place.generation + 1 };
        this.#places.splice(this.#places.indexOf(place), 0, moved);
        place.state = 'ended';
        return { type: 'done' };
      }
      case 'break': {
        const place = this.#findHolder(operation.hold);
        if (!place) return { type: 'not-held' };
        place.state = 'ended';
        place.note = operation.note;
        this.#grant();
        return { type: 'done' };
      }
    }
  }

  #request(session: Session, { id, names, mode, wait, value }: RequestOperation): Result {
    if (!wait && !names.every((name) => canHold(mode, this.#queue(name)))) return { type: 'busy' };
    const token = ++this.#status.lastToken;
    const lockRequest = {
      session,
      id,
      token,
      generation: 0,
      mode,
      value,
      sinceMs: this.#clock.wall(),
    };
    const places = names.map((name): Place => ({ ...lockRequest, name, state: 'waiting' }));
    this.#places.push(...places);
    this.#grant();
    return { type: 'requested', token, notices: toNotices(places) };
  }

  #write({ id }: Session, { expect, holds, changes }: WriteOperation): Result {
    if (!holds.every((hold) => this.#isLive(this.#findHolder(hold)?.session)))
      return { type: 'not-held' };
    if (expect.some(({ key, version }) => (this.#records.get(key)?.version ?? 0) !== version))
      return { type: 'conflict' };
    const version = ++this.#status.lastToken;
    for (const { key, value, isEphemeral } of changes) {
      if (value === null) this.#records.delete(key);
      else this.#records.set(key, { value, version, owner: isEphemeral ? id : undefined });
    }
    return { type: 'written', version };
  }

  #remove(isGone: (place: Place) => boolean): void {
    this.#places = this.#places.filter((place) => !isGone(place));
    this.#grant();
  }

  /** Grants the lock to every waiter that can have it now, oldest first. */
  #grant(): void {
    for (const place of this.#places.filter(({ state }) => state === 'waiting')) {
      const older = this.#queue(place.name).filter(({ token }) => token < place.token);
      if (!canHold(place.mode, older)) continue;
      place.state = 'held';
      place.heldSinceMs = this.#clock.wall();
      if (typeof place.mode !== 'object') continue;
      place.slot = 0;
      while (older.some(({ slot }) => slot === place.slot)) place.slot++;
    }
  }

  #queue(name: string): Place[] {
    return this.#places.filter((place) => place.name === name && place.state !== 'ended');
  }

  #findHolder({ name, token, generation }: Hold): Place | undefined {
    return this.#queue(name).find(
      (place) => place.state === 'held' && place.token === token && place.generation === generation,
    );
  }

  #describe(name: string, wanted: Place['state']): LockRequest[] {
    return this.#queue(name)
      .filter(({ state }) => state === wanted)
      .map(({ session, token, generation, mode, slot, value, sinceMs, heldSinceMs }) => {
        const lockRequest = { token, generation, mode, slot, value, sinceMs, heldSinceMs };
        const ttlLeftMs = session.expiry!.atMs - this.#clock.now();
        return { ...lockRequest, ...session.by, session: session.id, ttlLeftMs };
      });
  }

  #page<T>(query: Query, keys: ReadonlySet<string>, read: (key: string) => T): Page<T> {
    this.#checkOpen();
    const { epoch } = this.#status;
    if ('exactly' in query)
      return {
        epoch,
        items: query.exactly.filter((key) => keys.has(key)).map(read),
        hasMore: false,
      };
    const { prefix, after = '', limit } = query;
    const found = [...keys]
      .filter((key) => key.startsWith(prefix) && compareText(key, after) > 0)
      .sort(compareText);
    return { epoch, items: found.slice(0, limit).map(read), hasMore: found.length > limit };
  }

  /** Yields the current state immediately, and again whenever the backend changes. */
  async *#follow<T>(signal: AbortSignal, read: () => T | Promise<T>): AsyncIterable<T> {
    const mailbox = new Mailbox<'changed'>();
    this.#streams.add(mailbox);
    try {
      do {
        mailbox.take();
        this.#checkOpen();
        yield read();
      } while (await mailbox.wait(signal));
    } finally {
      this.#streams.delete(mailbox);
    }
  }

  #wakeStreams(): void {
    for (const mailbox of this.#streams) mailbox.add('changed');
  }

  #liveSession(id: SessionId): Session {
    this.#checkOpen();
    const session = this.#sessions.get(id);
    if (!session || !this.#isLive(session)) throw sessionEnded(id);
    return session;
  }

  /** Only sessions from the current epoch are live. Older ones can't do anything except end. */
  #isLive(session: Session | undefined): boolean {
    return session?.epoch === this.#status.epoch;
  }

  #checkOpen(): void {
    if (this.#isClosed) throw new HoldfastError('closed', 'the backend is closed');
  }
}

function canHold(mode: Mode, older: readonly Place[]): boolean {
  if (mode === 'exclusive') return older.length === 0;
  if (mode === 'shared') return older.every((place) => place.mode === 'shared');
  return (
    older.length < mode.permits &&
    older.every((place) => place.state === 'held' && typeof place.mode === 'object')
  );
}

function needsRoom(operation: Operation): boolean {
  if (operation.type === 'write') return operation.changes.some(({ value }) => value !== null);
  return operation.type !== 'release' && operation.type !== 'break';
}

function toNotices(places: readonly Place[]): Notice[] {
  return places.flatMap(({ id, name, state, slot, note }): Notice[] => {
    if (state === 'waiting') return [];
    return [state === 'held' ? { id, name, state, slot } : { id, name, state, note }];
  });
}

function randomId(): string {
  return randomBytes(8).toString('hex');
}
