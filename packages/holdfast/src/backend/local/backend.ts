/**
 * Wraps the state machine as a `Backend`. It expires sessions, and holds back responses and stream
 * updates until the changes are durable.
 */
import { toHex } from '../../base/bytes.ts';
import type { Clock } from '../../base/clock.ts';
import type { Random } from '../../base/random.ts';
import { backendClosed, HoldfastError } from '../../model/errors.ts';
import {
  type Backend,
  type Batch,
  type EpochRequest,
  type LockRequest,
  type Notice,
  type OpenedSession,
  type Operation,
  type Page,
  type Properties,
  type Query,
  type Queue,
  type RecordUpdate,
  type Result,
  type SessionId,
  type Status,
  type StoredRecord,
  sessionEnded,
} from '../contract.ts';
import { Mailbox } from '../mailbox.ts';
import { type Event, Machine, NO_SPACE } from './machine.ts';
import type { LocalSessionRequest, LocalStore, Saved, Tables } from './tables.ts';

export interface LocalBackendOptions {
  readonly properties: Properties;
  readonly store: LocalStore & Tables;
  readonly saved: Saved;
  readonly clock: Clock;
  readonly random: Random;
}

interface Countdown {
  readonly ttlMs: number;
  readonly untilMs: number;
  readonly cancel: () => void;
}

/** Stream readers, grouped by the session, lock name, or prefix that they follow. */
class Followers<T> extends Map<string, Set<Mailbox<T>>> {
  join(topic: string): Mailbox<T> {
    const mailbox = new Mailbox<T>();
    this.set(topic, (this.get(topic) ?? new Set<Mailbox<T>>()).add(mailbox));
    return mailbox;
  }

  leave(topic: string, mailbox: Mailbox<T>): void {
    const mailboxes = this.get(topic)!;
    mailboxes.delete(mailbox);
    if (mailboxes.size === 0) this.delete(topic);
  }

  tell(topic: string, item: T): void {
    for (const mailbox of this.get(topic) ?? []) mailbox.add(item);
  }

  fail(topic: string, error: HoldfastError): void {
    for (const mailbox of this.get(topic) ?? []) mailbox.fail(error);
  }
}

export class LocalBackend implements Backend {
  readonly properties: Properties;
  readonly #store: LocalStore;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #machine: Machine;
  readonly #countdowns = new Map<SessionId, Countdown>();
  readonly #ofSessions = new Followers<Notice>();
  readonly #ofNames = new Followers<string>();
  readonly #ofPrefixes = new Followers<string>();
  #isClosed = false;

  constructor({ properties, store, saved, clock, random }: LocalBackendOptions) {
    this.properties = properties;
    this.#store = store;
    this.#clock = clock;
    this.#random = random;
    this.#machine = new Machine(store, saved, (event) => this.#tell(event));
    for (const { id, ttlMs } of saved.sessions) this.#startCountdown(id, ttlMs, store.leftMs?.(id));
  }

  async open(request: LocalSessionRequest): Promise<OpenedSession> {
    const session = await this.#commit(() => this.#machine.canOpen && this.#machine.open(request));
    if (!session) throw new HoldfastError(NO_SPACE.code, NO_SPACE.message);
    this.#startCountdown(session.id, session.ttlMs);
    return session;
  }

  async renew(session: SessionId): Promise<void> {
    if (this.#isClosed) throw backendClosed();
    const countdown = this.#countdowns.get(session);
    if (countdown && this.#machine.isLive(session)) {
      this.#startCountdown(session, countdown.ttlMs);
      return await this.#store.confirmRenewal?.(session);
    }
    // Don't report that the session ended until that's durable.
    await this.#commit(() => {});
    throw sessionEnded(session);
  }

  async end(session: SessionId): Promise<void> {
    this.#countdowns.get(session)?.cancel();
    this.#countdowns.delete(session);
    await this.#commit(() => this.#machine.end(session, this.#clock.wall()));
    if (this.#ofSessions.has(session)) this.#ofSessions.fail(session, sessionEnded(session));
  }

  async apply(batch: Batch): Promise<readonly Result[]> {
    const results = await this.#commit(
      () => this.#machine.apply(batch, this.#clock.wall()),
      batch.operations,
    );
    if (!results) throw sessionEnded(batch.session);
    return results;
  }

  async *notices(session: SessionId, signal: AbortSignal): AsyncIterable<readonly Notice[]> {
    const mailbox = this.#ofSessions.join(session);
    try {
      const present = await this.#commit(() => this.#machine.notices(session));
      if (!present) throw sessionEnded(session);
      yield present;
      while (await mailbox.wait(signal)) {
        const notices = mailbox.take();
        if (!(await this.#commit(() => this.#machine.isLive(session)))) throw sessionEnded(session);
        yield notices;
      }
    } finally {
      this.#ofSessions.leave(session, mailbox);
    }
  }

  async queues(query: Query): Promise<Page<Queue>> {
    const page = await this.#commit(() => this.#machine.queues(query));
    const nowMs = this.#clock.now();
    const withTtl = (lockRequest: LockRequest): LockRequest => {
      const untilMs = this.#countdowns.get(lockRequest.session)?.untilMs ?? nowMs;
      return { ...lockRequest, ttlLeftMs: Math.max(0, Math.round(untilMs - nowMs)) };
    };
    return {
      ...page,
      items: page.items.map((queue) => ({ ...queue, holders: queue.holders.map(withTtl) })),
    };
  }

  records(query: Query): Promise<Page<StoredRecord>> {
    return this.#commit(() => this.#machine.records(query));
  }

  async *followHolders(name: string, signal: AbortSignal): AsyncIterable<readonly LockRequest[]> {
    const mailbox = this.#ofNames.join(name);
    try {
      do {
        mailbox.take();
        yield await this.#commit(() => this.#machine.holders(name));
      } while (await mailbox.wait(signal));
    } finally {
      this.#ofNames.leave(name, mailbox);
    }
  }

  async *followRecords(prefix: string, signal: AbortSignal): AsyncIterable<RecordUpdate> {
    const mailbox = this.#ofPrefixes.join(prefix);
    try {
      const { epoch, items } = await this.records({ prefix, limit: Number.POSITIVE_INFINITY });
      yield { epoch, isWhole: true, records: items, deleted: [] };
      // Take the changed keys and read them in one step, so an update never shows half a write.
      while (await mailbox.wait(signal)) {
        const update = await this.#commit(
          () => mailbox.failure ?? this.#readChanged(mailbox.take()),
        );
        if (update instanceof Error) throw update;
        yield update;
      }
    } finally {
      this.#ofPrefixes.leave(prefix, mailbox);
    }
  }

  status(): Promise<Status> {
    return this.#commit(() => this.#machine.status());
  }

  beginEpoch(request: EpochRequest): Promise<Status> {
    return this.#commit(() => {
      if (this.#machine.beginEpoch(request, toHex(this.#random.bytes(8)))) {
        this.#failFollowers(
          new HoldfastError('unavailable', 'The lock backend started a new epoch.'),
        );
      }
      return this.#machine.status();
    });
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    for (const { cancel } of this.#countdowns.values()) cancel();
    this.#failFollowers(backendClosed());
    await this.#store.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Reads also go through a commit, because the in-memory state can be ahead of the disk. */
  #commit<T>(callback: () => T, operations?: readonly Operation[]): Promise<T> {
    return this.#isClosed
      ? Promise.reject(backendClosed())
      : this.#store.commit(callback, operations);
  }

  #startCountdown(session: SessionId, ttlMs: number, leftMs = ttlMs): void {
    if (this.#isClosed) return;
    this.#countdowns.get(session)?.cancel();
    const untilMs = this.#clock.now() + leftMs;
    // If ending the session fails, ignore it, because a failed store also fails its other calls.
    const cancel = this.#clock.wakeAt(untilMs, () => void this.end(session).catch(() => {}), true);
    this.#countdowns.set(session, { ttlMs, untilMs, cancel });
  }

  #readChanged(keys: readonly string[]): RecordUpdate {
    const { epoch, items } = this.#machine.records({ exactly: keys });
    const present = new Set(items.map(({ key }) => key));
    return {
      epoch,
      isWhole: false,
      records: items,
      deleted: keys.filter((key) => !present.has(key)),
    };
  }

  #tell(event: Event): void {
    if (event.type === 'notice') this.#ofSessions.tell(event.session, event.notice);
    else if (event.type === 'holders') this.#ofNames.tell(event.name, event.name);
    else {
      for (const prefix of this.#ofPrefixes.keys()) {
        if (event.key.startsWith(prefix)) this.#ofPrefixes.tell(prefix, event.key);
      }
    }
  }

  #failFollowers(error: HoldfastError): void {
    for (const followers of [this.#ofSessions, this.#ofNames, this.#ofPrefixes]) {
      for (const topic of followers.keys()) followers.fail(topic, error);
    }
  }
}
