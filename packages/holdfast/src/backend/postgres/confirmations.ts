/**
 * Verifies PostgreSQL notifications and turns them into notices.
 *
 * Notifications can be forged, because any role can send one, and a role that can read the tables
 * knows the channel names and any secret we might store. A notification therefore only identifies a
 * lock request, and the client reads that request's real state from the database.
 */
import { parseObject } from '../../base/text.ts';
import type { LockRequestId, Notice, SessionId } from '../contract.ts';
import type { Address } from '../database/protocol.ts';
import type { Subscriptions } from '../database/subscriptions.ts';

/** If more requests than this await confirmation, the session rereads all its requests instead. */
const PENDING_MAX = 1_000;

type Read = (session: SessionId, ids: readonly LockRequestId[]) => Promise<Notice[]>;

export class Confirmations {
  readonly #subscriptions: Subscriptions;
  readonly #read: Read;
  /** For each session with a read in flight, the lock requests to include in its next read. */
  readonly #pending = new Map<SessionId, LockRequestId[]>();

  constructor(subscriptions: Subscriptions, read: Read) {
    this.#subscriptions = subscriptions;
    this.#read = read;
  }

  /** A notification without an address announces a new epoch. */
  onNotification(payload: string): void {
    const { kind, topic, id } = (parseObject(payload) ?? {}) as Partial<
      Address & { id: LockRequestId }
    >;
    if (typeof kind !== 'string' || typeof topic !== 'string') this.#subscriptions.markAllStale();
    else if (kind === 'session' && Number.isSafeInteger(id)) this.#add(topic, id!);
    else this.#subscriptions.tell({ kind, topic }, 'stale');
  }

  #add(session: SessionId, id: LockRequestId): void {
    const address = { kind: 'session', topic: session } as const;
    if (!this.#subscriptions.has(address)) return;
    const pending = this.#pending.get(session);
    if (!pending) void this.#confirm(address, [id]);
    else if (pending.length < PENDING_MAX) pending.push(id);
    else this.#subscriptions.tell(address, 'stale');
  }

  async #confirm(address: Address, pending: LockRequestId[]): Promise<void> {
    this.#pending.set(address.topic, pending);
    while (pending.length > 0) {
      const notices = await this.#read(address.topic, pending.splice(0)).catch(() => undefined);
      this.#subscriptions.tell(address, notices ? { notices } : 'stale');
    }
    this.#pending.delete(address.topic);
  }
}
