/**
 * Pure functions that check the rules for watches. Each compares a request and the batches it
 * received with a replay of all changes, and returns a description of the violation, if any.
 *
 * The validators only need the recorded batches, so they work with any store, even across restarts
 * and faults.
 */

import { binaryString, compareBytes, equalBytes } from '../../../holdfast/src/base/bytes.ts';
import { printable } from '../../src/base/keys.ts';
import { contains, interval } from '../../src/kv/model/range.ts';
import type { KeyValue, Revision } from '../../src/kv/model/transaction.ts';
import type { Event, WatchBatch, WatchRequest } from '../../src/kv/model/watch/watch.ts';

export interface WatchRecord {
  readonly request: WatchRequest;
  readonly batches: readonly WatchBatch[];
}

/** A change of a key, with the key-value pair before it. */
export interface Change {
  readonly type: 'put' | 'delete';
  readonly kv: KeyValue;
  readonly before: KeyValue | undefined;
}

/** All changes of some keys from some revision on, in order. */
export type Replay = readonly Change[];

export interface Violation {
  readonly validator: string;
  readonly what: string;
}

type Validator = (record: WatchRecord, replay: Replay) => string | undefined;

/** Builds a replay from the events of a watch that has received all changes. */
export function replayOf(events: readonly Event[]): Replay {
  const standing = new Map<string, KeyValue>();
  return events.map(({ type, kv, prevKv }) => {
    const name = binaryString(kv.key);
    const before = standing.get(name) ?? prevKv;
    if (type === 'put') standing.set(name, kv);
    else standing.delete(name);
    return { type, kv, before };
  });
}

export function validateWatch(record: WatchRecord, replay: Replay): readonly Violation[] {
  return Object.entries(WATCH_VALIDATORS).flatMap(([validator, validate]) => {
    const what = validate(record, replay);
    return what === undefined ? [] : [{ validator, what }];
  });
}

type WatchRule =
  | 'filter'
  | 'ordered'
  | 'unique'
  | 'atomic'
  | 'bookmarkable'
  | 'resumable'
  | 'isCreate'
  | 'reliable'
  | 'prevKv';

const WATCH_VALIDATORS: Readonly<Record<WatchRule, Validator>> = {
  filter,
  ordered,
  unique,
  atomic,
  bookmarkable,
  resumable,
  isCreate,
  reliable,
  prevKv,
};

/** Every event matches the range and the filters of its watch. */
function filter({ request, batches }: WatchRecord): string | undefined {
  const stray = eventsOf(batches).find((event) => !wanted(request, event.type, event.kv.key));
  return stray && `${describe(stray)} does not match the range and filters of the watch`;
}

/** Revisions never decrease. */
function ordered({ batches }: WatchRecord): string | undefined {
  let last = 0;
  for (const event of eventsOf(batches)) {
    if (event.kv.modRevision < last) return `${describe(event)} comes after revision ${last}`;
    last = event.kv.modRevision;
  }
  return undefined;
}

/** No combination of key and revision appears twice. */
function unique({ batches }: WatchRecord): string | undefined {
  const seen = new Set<string>();
  for (const event of eventsOf(batches)) {
    const name = nameOf(event.kv);
    if (seen.has(name)) return `${describe(event)} is delivered twice`;
    seen.add(name);
  }
  return undefined;
}

/** The events of one revision are never split over two batches. */
function atomic({ batches }: WatchRecord): string | undefined {
  let last: Revision | undefined;
  for (const { events } of batches) {
    const first = events[0]?.kv.modRevision;
    if (first === undefined) continue;
    if (first === last) return `revision ${first} is split over two batches`;
    last = events.at(-1)!.kv.modRevision;
  }
  return undefined;
}

/**
 * The header revision of a batch is a bookmark: all events up to it have been delivered. So no
 * later event may be at or below it. It never decreases, and is never below the batch's own events
 * or the start of the watch.
 */
function bookmarkable({ request, batches }: WatchRecord): string | undefined {
  let mark = (request.startRevision ?? 0) - 1;
  for (const { header, events } of batches) {
    const late = events.find(({ kv }) => kv.modRevision <= mark);
    if (late) return `${describe(late)} is delivered after the bookmark ${mark}`;
    if (header.revision < mark) return `the bookmark falls from ${mark} to ${header.revision}`;
    const beyond = events.find(({ kv }) => kv.modRevision > header.revision);
    if (beyond) return `${describe(beyond)} is beyond the bookmark ${header.revision} of its batch`;
    mark = Math.max(mark, header.revision);
  }
  return undefined;
}

/** The first event is the first matching change at or after the start. */
function resumable({ request, batches }: WatchRecord, replay: Replay): string | undefined {
  const start = request.startRevision ?? 0;
  const first = eventsOf(batches)[0];
  if (start <= 0 || !first) return undefined;
  const due = replay.find(
    ({ type, kv }) => kv.modRevision >= start && wanted(request, type, kv.key),
  );
  if (!due || nameOf(due.kv) === nameOf(first.kv)) return undefined;
  return `the watch from ${start} begins with ${describe(first)} instead of ${describe(due)}`;
}

/** A put is marked as a creation if and only if the key did not exist before. */
function isCreate({ batches }: WatchRecord, replay: Replay): string | undefined {
  const changes = byName(replay);
  for (const event of eventsOf(batches)) {
    const change = changes.get(nameOf(event.kv));
    if (event.type !== 'put' || !change) continue;
    const created = event.kv.createRevision === event.kv.modRevision;
    if (created !== (event.kv.version === 1)) return `${describe(event)} contradicts itself`;
    if (created !== (change.before === undefined)) {
      return `${describe(event)} is ${created ? '' : 'not '}marked as creation`;
    }
  }
  return undefined;
}

/**
 * Up to the last bookmark, the events are exactly the matching changes, with equal key-value pairs.
 */
function reliable({ request, batches }: WatchRecord, replay: Replay): string | undefined {
  const delivered = eventsOf(batches);
  const start = request.startRevision ?? 0;
  const from = start > 0 ? start : (delivered[0]?.kv.modRevision ?? Number.POSITIVE_INFINITY);
  const upTo = batches.at(-1)?.header.revision ?? 0;
  const due = replay.filter(
    ({ type, kv }) =>
      kv.modRevision >= from && kv.modRevision <= upTo && wanted(request, type, kv.key),
  );
  for (let i = 0; i < Math.max(due.length, delivered.length); i++) {
    const [a, b] = [due[i], delivered[i]];
    if (a && b && a.type === b.type && sameKv(a.kv, b.kv)) continue;
    return `event ${i} should be ${a ? describe(a) : 'none'} and is ${b ? describe(b) : 'missing'}`;
  }
  return undefined;
}

/**
 * An event's `prevKv` is the version of the key directly before the event. It may be absent, for example after a
 * compaction.
 */
function prevKv({ request, batches }: WatchRecord, replay: Replay): string | undefined {
  const changes = byName(replay);
  for (const event of eventsOf(batches)) {
    if (event.prevKv === undefined) continue;
    if (!request.prevKv) return `${describe(event)} has a previous pair that was not requested`;
    const before = changes.get(nameOf(event.kv))?.before;
    if (!before || !sameKv(before, event.prevKv)) {
      return `${describe(event)} has a wrong previous pair`;
    }
  }
  return undefined;
}

function eventsOf(batches: readonly WatchBatch[]): readonly Event[] {
  return batches.flatMap((batch) => batch.events);
}

function wanted(request: WatchRequest, type: 'put' | 'delete', key: Uint8Array): boolean {
  return !(type === 'put' ? request.noPut : request.noDelete) && contains(interval(request), key);
}

function byName(replay: Replay): Map<string, Change> {
  return new Map(replay.map((change) => [nameOf(change.kv), change]));
}

function nameOf(kv: KeyValue): string {
  return `${kv.modRevision}/${binaryString(kv.key)}`;
}

function describe({ type, kv }: { readonly type: string; readonly kv: KeyValue }): string {
  return `${type} ${printable(kv.key)} at ${kv.modRevision}`;
}

function sameKv(a: KeyValue, b: KeyValue): boolean {
  return (
    compareBytes(a.key, b.key) === 0 &&
    equalBytes(a.value, b.value) &&
    a.modRevision === b.modRevision &&
    a.createRevision === b.createRevision &&
    a.version === b.version &&
    a.lease === b.lease
  );
}
