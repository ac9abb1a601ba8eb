/**
 * Tracks a session's lock requests, and the notices about them, in the process that opened the
 * session.
 */

import type { LockRequestId, Mailbox, Notice } from 'holdfast/backend';
import { type Bytes, utf8 } from 'holdfast/internal';
import type { LeaseId, Revision } from '../../kv/transaction.ts';
import { candidateKey, lockRequestKey } from '../data/keys.ts';
import type { Description } from '../data/lock-request.ts';

/** A lock request in one of its queues. */
export interface Place {
  readonly id: LockRequestId;
  readonly name: string;
  readonly key: Bytes;
  /** Only a candidate has its description under another key. */
  readonly candidateKey?: Bytes | undefined;
  readonly description: Description;
  /** When the key was created; 0 until the store has answered. */
  revision: Revision;
  /** Absent while it waits. */
  notice?: Notice | undefined;
  waiting?: AbortController | undefined;
  /** The news of an end may overtake the answer that tells the revision. */
  earlyEnds?: readonly End[] | undefined;
}

/** A lock request has left its session. A note of a forced release contains this as JSON. */
export interface End {
  readonly name: string;
  readonly revision: Revision;
  readonly note?: string | undefined;
}

interface OwnLockRequest {
  readonly places: readonly Place[];
  /** The number in its keys. Absent if it was moved here. */
  readonly number?: number;
  readonly isSpare?: boolean;
}

/** With fewer places of its own in a queue, a session leaves it to the store to find the newest lock request. */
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

  /** The place with this revision, unless it has ended. */
  find(name: string, revision: Revision): Place | undefined {
    for (const place of this.#byName.get(name) ?? []) {
      if (place.revision === revision && !hasEnded(place)) return place;
    }
    return undefined;
  }

  /** The newest of many places in one queue, if it still waits. */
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

  /** Unless its keys are known to be gone, they may belong to another session now, and are never used again. */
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

  /** Ends a place without a note, unless it has ended or was released. */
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
