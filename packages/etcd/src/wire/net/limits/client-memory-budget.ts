/**
 * Limits the memory that the server holds for clients' incomplete requests, unread responses, and
 * watches.
 *
 * When the total exceeds the budget, we find the `ClientGroup` that uses the most memory, starting
 * with unauthenticated groups, and close its largest connection. A client that exhausts the budget
 * therefore loses its own requests instead of other clients', no matter how many connections it
 * uses.
 */
import type { ClientGroup } from './client-group.ts';

export interface CountedConnection {
  readonly group: ClientGroup;
  /** The memory that the server holds for this connection now. */
  readonly heldBytes: number;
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

/** The group and the memory of a connection at its last update. */
type Noted = Omit<CountedConnection, 'evict'>;

interface GroupTotal {
  heldBytes: number;
  readonly isAnonymous: boolean;
  readonly connections: Set<CountedConnection>;
}

export class ClientMemoryBudget {
  readonly bytesMax: number;
  #total = 0;
  readonly #noted = new Map<CountedConnection, Noted>();
  readonly #groups = new Map<string, GroupTotal>();

  constructor(bytesMax: number = DEFAULT_BYTES) {
    this.bytesMax = bytesMax;
  }

  /** The sum over all connections. */
  get heldBytes(): number {
    return this.#total;
  }

  /** How much an answer of `bytes` counts against the budget. */
  cappedAnswerBytes(bytes: number): number {
    return Math.min(bytes, this.bytesMax * ANSWER_SHARE);
  }

  /** Whether a connection may hold `bytes` more. */
  hasRoom(connection: CountedConnection, bytes: number): boolean {
    return connection.heldBytes + bytes <= this.bytesMax * CONNECTION_SHARE;
  }

  /** Whether a connection may hold this much until its calls end, as for watches. */
  allowsLasting(lastingBytes: number): boolean {
    return lastingBytes <= this.bytesMax * LASTING_SHARE;
  }

  /** Call this after each event-loop turn that may have changed the connection's `heldBytes`. */
  update(connection: CountedConnection): void {
    const { heldBytes } = connection;
    const before = this.#noted.get(connection);
    const isNoticed = Math.abs(heldBytes - (before?.heldBytes ?? 0)) >= CHANGE_BYTES_MIN;
    const hasLoggedIn = before !== undefined && before.group !== connection.group;
    if (!isNoticed && !hasLoggedIn) return;
    this.forget(connection);
    if (heldBytes >= CHANGE_BYTES_MIN) this.#add(connection);
    while (this.#total > this.bytesMax) this.#evictOne();
  }

  #add(connection: CountedConnection): void {
    const { group, heldBytes } = connection;
    const { name, isAnonymous } = group;
    this.#noted.set(connection, { group, heldBytes });
    this.#total += heldBytes;
    const total = this.#groups.get(name) ?? {
      heldBytes: 0,
      isAnonymous,
      connections: new Set(),
    };
    total.heldBytes += heldBytes;
    total.connections.add(connection);
    this.#groups.set(name, total);
  }

  /** Call this when the connection is closed. */
  forget(connection: CountedConnection): void {
    const noted = this.#noted.get(connection);
    if (!noted) return;
    this.#noted.delete(connection);
    this.#total -= noted.heldBytes;
    const { name } = noted.group;
    const total = this.#groups.get(name)!;
    total.heldBytes -= noted.heldBytes;
    total.connections.delete(connection);
    if (total.connections.size === 0) this.#groups.delete(name);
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
