/**
 * Detects claims that were removed while the lease of the session continues, because an operator released
 * the lock by force or a client deleted the key.
 *
 * `forceRelease` leaves a note under the lease, and one watch for each session receives these notes. Other
 * clients leave none, so each renewal also compares the held keys with those of the lease.
 */

import { linkAbort } from '../../base/abort.ts';
import { type Bytes, binaryString, equalBytes, fromBinaryString } from '../../base/bytes.ts';
import type { Indexed, UnorderedSet } from '../../base/collections/unordered-set.ts';
import { HoldfastError, type LossReason } from '../../model/errors.ts';
import { prefixRange } from '../../kv/model/range.ts';
import type { KeyValue, Revision } from '../../kv/model/transaction.ts';
import { parseRecord } from '../recipes/authority/authority.ts';
import { forcedReleaseKey } from '../../engine/etcd/keys.ts';
import { follow } from '../follow.ts';
import type { Session } from './session.ts';

/** A key held on the session. It is lost with the session, or when the key is deleted. */
export interface Holding extends Indexed {
  /** The lease of its lock-delay. */
  readonly delayLease?: bigint | undefined;
  readonly key: Bytes;
  readonly createRevision: Revision;
  lose(reason: LossReason, message: string): void;
  /** A last write when the session is closed, before its lease is revoked. */
  readonly beforeRevoke?: (() => Promise<void>) | undefined;
}

type Send = <T>(request: () => Promise<T>) => Promise<T>;

/** A claim that was released by force. */
export interface ForcedRelease {
  readonly key: Bytes;
  readonly createRevision: Revision;
  readonly message: string;
}

/** Compares the revision as well, because a later key of the same name is another claim. */
export function isReleased(holding: Holding, { key, createRevision }: ForcedRelease): boolean {
  return holding.createRevision === createRevision && equalBytes(holding.key, key);
}

/** The number of forced releases that are kept for grants whose answer is still on its way. */
const RELEASES_MAX = 100;

export class ClaimMonitor {
  readonly #session: Session;
  readonly #stop = linkAbort();
  #watching: Promise<void> | undefined;
  #isChecking = false;
  readonly #releases: ForcedRelease[] = [];

  constructor(session: Session) {
    this.#session = session;
  }

  /**
   * Call this for each new holding. Starts the watch. If the claim was released by force before its grant arrived,
   * the holding ends as soon as the grant is complete.
   */
  add(holding: Holding): void {
    const release = this.#releases.find((one) => isReleased(holding, one));
    if (release) queueMicrotask(() => holding.lose('broken', release.message));
    if (this.#watching || this.#stop.signal.aborted) return;
    this.#watching = this.#watch();
  }

  /**
   * Compares the held keys with those of the lease. Ignores keys that are added during the request. If the user may
   * not read all keys of the lease, reads the held ones, one after the other.
   */
  async checkKeys(holdings: UnorderedSet<Holding>, send: Send): Promise<void> {
    if (this.#isChecking || holdings.size === 0) return;
    this.#isChecking = true;
    const { authority, id } = this.#session;
    const { engine } = authority;
    const checked = [...holdings];
    try {
      const lease = await unlessRefused(send(() => engine.leaseInfo(id, { keys: true })));
      const present = lease && new Set(lease.keys?.map(binaryString));
      // The keys of a lease may be from a member that lags, so a read confirms that one is missing. With `keysOnly`,
      // etcd 3.7 would omit the lease.
      const isOnLease = async (key: Bytes): Promise<boolean> => {
        const read = await unlessRefused(send(() => engine.range({ key })));
        return read ? read.kvs[0]?.lease === id : !present;
      };
      const newest = newestByKey(checked);
      for (const holding of checked) {
        const name = binaryString(holding.key);
        const isReplaced = newest.get(name)! > holding.createRevision;
        const isDeleted = isReplaced || !(present?.has(name) || (await isOnLease(holding.key)));
        if (isDeleted && holdings.has(holding)) holding.lose('broken', 'its key was deleted');
      }
    } catch {
      // The renewals detect a lost lease or connection.
    } finally {
      this.#isChecking = false;
    }
  }

  close(): void {
    this.#stop.controller.abort();
  }

  async #watch(): Promise<void> {
    const { authority, leaseHex } = this.#session;
    const range = prefixRange(forcedReleaseKey(authority.namespace, leaseHex));
    try {
      for await (const update of follow(authority, range, this.#stop.signal)) {
        const notes =
          update.type === 'state'
            ? update.kvs
            : update.events.filter(({ type }) => type === 'put').map(({ kv }) => kv);
        for (const note of notes) {
          this.#reportLoss(note);
          // Otherwise it would exist for as long as the session.
          const success = [{ type: 'delete', key: note.key }] as const;
          authority.engine.txn({ success }).catch(() => {});
        }
      }
    } catch {
      // The user may not watch these keys. The check at each renewal remains.
    }
  }

  #reportLoss(note: KeyValue): void {
    const record = parseRecord(note.value);
    const { key, revision } = record ?? {};
    if (typeof key !== 'string' || typeof revision !== 'number') return;
    const by = typeof record?.by === 'string' ? ` by ${record.by}` : '';
    const reason = typeof record?.reason === 'string' ? `: ${record.reason}` : '';
    const message = `forced release${by}${reason}`;
    const release = { key: fromBinaryString(key), createRevision: revision, message };
    if (this.#releases.push(release) > RELEASES_MAX) this.#releases.shift();
    this.#session.endClaim(release);
  }
}

/** The newest create revision of each key. The session may have taken the slot of a deleted permit again. */
function newestByKey(holdings: readonly Holding[]): ReadonlyMap<string, Revision> {
  const newest = new Map<string, Revision>();
  for (const { key, createRevision } of holdings) {
    const name = binaryString(key);
    newest.set(name, Math.max(newest.get(name) ?? 0, createRevision));
  }
  return newest;
}

async function unlessRefused<T>(answer: Promise<T>): Promise<T | undefined> {
  try {
    return await answer;
  } catch (error) {
    if (HoldfastError.is(error, 'permission-denied')) return undefined;
    throw error;
  }
}
