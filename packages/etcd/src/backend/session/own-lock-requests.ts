/**
 * Tracks a session's lock requests, and the notices about them, in the process that opened the
 * session.
 */

import type { LockRequestId, Mailbox, Notice } from 'holdfast/backend';
import { type Bytes, utf8 } from 'holdfast/internal';
import type { LeaseId, Revision } from '../../kv/transaction.ts';
import { candidateKey, lockRequestKey } from '../data/keys.ts';
import type { Description } from '../data/lock-request.ts';

/** A lock request's place in one queue. A request for several locks has one place for each. */
export interface Place {
  readonly id: LockRequestId;
  readonly name: string;
  readonly key: Bytes;
  /**
   * The key that holds an election candidate's description. Other requests store theirs in `key`.
   */
  readonly candidateKey?: Bytes | undefined;
  readonly description: Description;
  /** The revision that created the key, or 0 until etcd has responded. */
  revision: Revision;
  /**
   * Whether the request holds the lock or has ended. It's `undefined` while the request is waiting.
   */
  notice?: Notice | undefined;
  waiting?: AbortController | undefined;
  /**
   * End events that arrived before we knew this request's revision. They're rechecked once we do.
   */
  earlyEnds?: readonly End[] | undefined;
}

/**
 * Reports that a lock request was removed from its session. A forced-release note stores this as
 * JSON.
 */
export interface End {
  readonly name: string;
  readonly revision: Revision;
  readonly note?: string | undefined;
}

interface OwnLockRequest {
  readonly places: readonly Place[];
  /**
   * The number at the end of the request's keys. It's unset if the request came from another
   * session.
   */
  readonly number?: number;
  readonly isSpare?: boolean;
}

/**
 * Once a session has this many requests in one queue, its new waiters line up behind its own newest
 * one instead of asking etcd for the queue's newest keys.
 */
const CROWD_PLACES_MIN = 64;

export class OwnLockRequests {
  readonly followers: Set<Mailbox<Notice>> = new Set();
  readonly #lease: LeaseId;
  readonly #lockRequests = new Map<LockRequestId, OwnLockRequest>();
  readonly #byName = new Map<string, Set<Place>>();
  readonly #newestByName = new Map<string, Place>();
  /**
   * On etcd, every deleted key slows down its queue until the next compaction, so we reuse keys.
   * The first request for a lock uses this number, and additional requests use spare numbers.
   */
  #usualNumber = 0;
  readonly #spareNumbers: number[] = [];
  #lastNumber = 0;

  constructor(lease: LeaseId) {
    this.#lease = lease;
  }

  get places(): Place[] {
    return [...this.#lockRequests.values()].flatMap(({ places }) => places);
  }

  placesOf(id: LockRequestId): readonly Place[] {
    return this.#lockRequests.get(id)?.places ?? [];
  }

  /** Finds the place that was created at `revision`, unless it has ended. */
  find(name: string, revision: Revision): Place | undefined {
    for (const place of this.#byName.get(name) ?? []) {
      if (place.revision === revision && !hasEnded(place)) return place;
    }
    return undefined;
  }

  /**
   * Returns this session's newest place in a queue, but only if it's still waiting and the session
   * has at least `CROWD_PLACES_MIN` places there.
   */
  findEndOfCrowd(name: string): Place | undefined {
    const place = this.#newestByName.get(name);
    const isWaiting = place && place.revision > 0 && !place.notice;
    return isWaiting && this.#byName.get(name)!.size >= CROWD_PLACES_MIN ? place : undefined;
  }

  create(id: LockRequestId, names: readonly string[], description: Description): readonly Place[] {
    const isSpare = names.some((name) => this.#byName.has(name));
    const number = isSpare ? (this.#spareNumbers.pop() ?? ++this.#lastNumber) : this.#usualNumber;
    const isCandidate = description.mode === 'exclusive' && description.value !== undefined;
    const places = names.map((name): Place => {
      const key = lockRequestKey({ name, lease: this.#lease, isCandidate }, number);
      return {
        id,
        name,
        key: utf8(key),
        candidateKey: isCandidate ? utf8(candidateKey(key)) : undefined,
        description,
        revision: 0,
      };
    });
    this.add(id, { places, number, isSpare });
    return places;
  }

  add(id: LockRequestId, lockRequest: OwnLockRequest): void {
    this.#lockRequests.set(id, lockRequest);
    for (const place of lockRequest.places) {
      this.#byName.set(place.name, (this.#byName.get(place.name) ?? new Set<Place>()).add(place));
      this.#newestByName.set(place.name, place);
    }
  }

  /**
   * Removes a lock request. Its keys are only reused if `areKeysGone`, because otherwise they could
   * belong to another session now.
   */
  remove(id: LockRequestId, areKeysGone: boolean): void {
    const { places = [], number, isSpare } = this.#lockRequests.get(id) ?? {};
    this.#lockRequests.delete(id);
    for (const place of places) {
      const ofName = this.#byName.get(place.name)!;
      ofName.delete(place);
      if (this.#newestByName.get(place.name) === place) this.#newestByName.delete(place.name);
      if (ofName.size === 0) this.#byName.delete(place.name);
    }
    if (areKeysGone && isSpare) this.#spareNumbers.push(number!);
    if (!areKeysGone && number === this.#usualNumber) this.#usualNumber = ++this.#lastNumber;
  }

  markStored(place: Place, revision: Revision): void {
    place.revision = revision;
    for (const end of place.earlyEnds ?? []) this.markEnded(end);
  }

  markHeld(place: Place, slot: number | undefined): void {
    if (!place.notice) this.#tell(place, { id: place.id, name: place.name, state: 'held', slot });
  }

  markEnded(end: End): void {
    const { name, revision, note } = end;
    const place = this.find(name, revision) ?? this.find(name, 0);
    if (!place) return;
    place.waiting?.abort();
    if (place.revision === 0) place.earlyEnds = [...(place.earlyEnds ?? []), end];
    else this.#tell(place, { id: place.id, name, state: 'ended', note });
  }

  /**
   * Marks a place as ended without a note. Does nothing if it has already ended or been released.
   */
  markLost(place: Place | undefined): void {
    if (place && this.find(place.name, place.revision) === place) this.markEnded(place);
  }

  #tell(place: Place, notice: Notice): void {
    place.notice = notice;
    for (const mailbox of this.followers) mailbox.add(notice);
  }
}

export function hasEnded({ notice }: Place): boolean {
  return notice?.state === 'ended';
}
