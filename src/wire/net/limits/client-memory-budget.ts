/**
 * The memory budget for what clients make the server hold: incomplete requests, unread answers, and watches. When all
 * connections together exceed it, one connection is closed: the largest of the group that holds the most (see
 * `ClientGroup`). Groups without a login are chosen first. So a client that fills the memory loses its own requests,
 * and never those of others, however many connections it uses.
 *
 * A client could also fill and free memory at the speed of the network, which would use up a processor. So the later
 * parts of long requests are read at a limited rate, round-robin across groups.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Ending } from '../../../base/abort.ts';
import { type Clock, sleep } from '../../../base/clock.ts';
import { RoundRobin } from '../../../base/collections/round-robin.ts';
import { systemClock } from '../../../base/node/system.ts';
import { type ClientGroup, queueKeyIn } from './client-group.ts';

export interface CountedConnection {
  readonly group: ClientGroup;
  /** The memory that the server holds for this connection now. */
  readonly heldBytes: number;
  /**
   * The part of `heldBytes` that is held for long, such as watches. It does not slow down reading.
   */
  readonly lastingBytes?: number;
  /** The part of `heldBytes` for answers that the client has not read. */
  readonly answerBytes?: number;
  /** Closes the connection immediately. */
  evict(): void;
}

const DEFAULT_BYTES = 268_435_456;
/**
 * An answer may have any size, but counts as at most this share of the budget. So one huge answer fits, and two exceed
 * the budget.
 */
const ANSWER_SHARE = 0.5;
/** The share of the budget that one connection may hold. Requests beyond it are refused. */
const CONNECTION_SHARE = 0.75;
/**
 * The share of the budget that watches of one connection may hold, which leaves room for requests.
 */
const LASTING_SHARE = 0.5;
/** Smaller changes are ignored, to keep short requests cheap. */
const CHANGE_BYTES_MIN = 16_384;
/** A connection that holds more than this reads long requests in turn with the others. */
const READ_AT_ONCE_BYTES = 16_384;
/** While more than this share of the budget is in use, reading is slowed down … */
const PRESSURE_SHARE = 0.0625;
/** … so that filling the whole budget takes at least this time. */
const FILL_MS = 16_000;
/** Shorter pauses are postponed until their sum reaches this length. */
const PAUSE_MS_MIN = 0.5;

/** The group and the memory of a connection at its last update. */
type Noted = Required<Omit<CountedConnection, 'evict'>>;

interface GroupTotal {
  heldBytes: number;
  answerBytes: number;
  readonly isAnonymous: boolean;
  readonly connections: Set<CountedConnection>;
}

/**
 * Continues to read, or lets the client send more. Returns the number of bytes that this allows.
 */
type ReadOn = () => number;

export class ClientMemoryBudget {
  readonly bytesMax: number;
  readonly #clock: Clock;
  #total = 0;
  #lasting = 0;
  /** Unread answers of users, and of clients without a login. */
  readonly #unread = { users: 0, anonymous: 0 };
  readonly #noted = new Map<CountedConnection, Noted>();
  readonly #groups = new Map<string, GroupTotal>();
  readonly #turns = new RoundRobin<ReadOn>();
  #isReading = false;
  /** The pause that is owed for the bytes read since the last pause. */
  #owedMs = 0;

  constructor(bytesMax: number = DEFAULT_BYTES, clock: Clock = systemClock) {
    this.bytesMax = bytesMax;
    this.#clock = clock;
  }

  /** What one connection may hold. */
  get connectionBytesMax(): number {
    return this.bytesMax * CONNECTION_SHARE;
  }

  /** The sum over all connections. */
  get heldBytes(): number {
    return this.#total;
  }

  /**
   * Clients hold much memory for requests and answers, so requests should be read more slowly.
   */
  get isUnderPressure(): boolean {
    return this.#total - this.#lasting >= this.bytesMax * PRESSURE_SHARE;
  }

  /** Clients leave many answers unread, so long answers should be produced more slowly. */
  hasManyUnread({ ofUsersOnly }: { readonly ofUsersOnly: boolean }): boolean {
    const { users, anonymous } = this.#unread;
    return users + (ofUsersOnly ? 0 : anonymous) >= this.bytesMax * PRESSURE_SHARE;
  }

  /** The memory for answers to the connections of one group. */
  answerBytesOf(group: string): number {
    return this.#groups.get(group)?.answerBytes ?? 0;
  }

  /** How much an answer of `bytes` counts against the budget. */
  cappedAnswerBytes(bytes: number): number {
    return Math.min(bytes, this.bytesMax * ANSWER_SHARE);
  }

  /** Whether a connection may hold `bytes` more. */
  hasRoom(connection: CountedConnection, bytes: number): boolean {
    return connection.heldBytes + bytes <= this.connectionBytesMax;
  }

  /** Whether a connection's watches are within their limit. */
  allowsLasting({ lastingBytes = 0 }: CountedConnection): boolean {
    return lastingBytes <= this.bytesMax * LASTING_SHARE;
  }

  /** Call this after each event-loop turn that may have changed the connection's `heldBytes`. */
  update(connection: CountedConnection): void {
    const { heldBytes } = connection;
    const before = this.#noted.get(connection);
    const isNoticed = Math.abs(heldBytes - (before?.heldBytes ?? 0)) >= CHANGE_BYTES_MIN;
    const hasLoggedIn = before !== undefined && before.group !== connection.group;
    if (!isNoticed && !hasLoggedIn) return;
    this.#subtract(connection);
    if (heldBytes >= CHANGE_BYTES_MIN) this.#add(connection);
    while (this.#total > this.bytesMax) this.#evictOne();
  }

  #add(connection: CountedConnection): void {
    const { group, heldBytes, lastingBytes = 0, answerBytes = 0 } = connection;
    const { name, isAnonymous } = group;
    this.#noted.set(connection, { group, heldBytes, lastingBytes, answerBytes });
    this.#total += heldBytes;
    this.#lasting += lastingBytes;
    this.#unread[isAnonymous ? 'anonymous' : 'users'] += answerBytes;
    const total = this.#groups.get(name) ?? {
      heldBytes: 0,
      answerBytes: 0,
      isAnonymous,
      connections: new Set(),
    };
    total.heldBytes += heldBytes;
    total.answerBytes += answerBytes;
    total.connections.add(connection);
    this.#groups.set(name, total);
  }

  #subtract(connection: CountedConnection): void {
    const noted = this.#noted.get(connection);
    if (!noted) return;
    this.#noted.delete(connection);
    this.#total -= noted.heldBytes;
    this.#lasting -= noted.lastingBytes;
    const { name, isAnonymous } = noted.group;
    this.#unread[isAnonymous ? 'anonymous' : 'users'] -= noted.answerBytes;
    const total = this.#groups.get(name)!;
    total.heldBytes -= noted.heldBytes;
    total.answerBytes -= noted.answerBytes;
    total.connections.delete(connection);
    if (total.connections.size === 0) this.#groups.delete(name);
  }

  /** Whether the connection must use `queueForCredit` to read more of its requests. */
  readsInTurns(connection: CountedConnection): boolean {
    return connection.heldBytes - (connection.lastingBytes ?? 0) > READ_AT_ONCE_BYTES;
  }

  /**
   * Calls `readOn` when it is the connection's turn, or when the connection is closed. A call that ends earlier must
   * leave the queue with the returned function. Otherwise the queue would retain memory that is no longer counted.
   */
  queueForCredit(connection: CountedConnection, readOn: ReadOn): () => void {
    const entry = this.#turns.add(queueKeyIn(connection.group, connection), readOn);
    if (!this.#isReading) void this.#read();
    return () => this.#turns.drop(entry);
  }

  /**
   * Resolves when the connection may read its next part, or when `call` ends. `bytes` is the size of the part before.
   */
  waitForTurn(connection: CountedConnection, bytes: number, call?: Ending): Promise<void> {
    if (!this.readsInTurns(connection)) return Promise.resolve();
    return new Promise((resolve) => {
      const cancel = this.queueForCredit(connection, () => {
        removeListener?.();
        resolve();
        return bytes;
      });
      const removeListener = call?.onEnd(() => {
        cancel();
        resolve();
      });
    });
  }

  /** Call this when the connection is closed. */
  forget(connection: CountedConnection): void {
    this.#subtract(connection);
    for (const readOn of this.#turns.remove(connection)) readOn();
  }

  async #read(): Promise<void> {
    this.#isReading = true;
    await nextTurn();
    for (let readOn = this.#turns.next(); readOn; readOn = this.#turns.next()) {
      await this.#pauseAfterRead(readOn());
    }
    this.#isReading = false;
  }

  async #pauseAfterRead(bytes: number): Promise<void> {
    this.#owedMs = this.isUnderPressure ? this.#owedMs + (bytes / this.bytesMax) * FILL_MS : 0;
    // A timer takes at least a millisecond, so a pause after each single byte would delay all other clients.
    if (this.#owedMs < PAUSE_MS_MIN) return await nextTurn();
    await sleep(this.#clock, this.#owedMs);
    this.#owedMs = 0;
  }

  #evictOne(): void {
    let from: GroupTotal | undefined;
    for (const group of this.#groups.values()) if (!from || goesBefore(group, from)) from = group;
    let largest: CountedConnection | undefined;
    let most = 0;
    for (const connection of from!.connections) {
      const { heldBytes } = this.#noted.get(connection)!;
      if (heldBytes <= most) continue;
      largest = connection;
      most = heldBytes;
    }
    this.forget(largest!);
    largest!.evict();
  }
}

/** Anonymous groups go first, then the largest. */
function goesBefore(group: GroupTotal, other: GroupTotal): boolean {
  if (group.isAnonymous !== other.isAnonymous) return group.isAnonymous;
  return group.heldBytes > other.heldBytes;
}
