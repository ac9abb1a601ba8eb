/** Watches a key range for changes through the JSON gateway. */

import type { KeyRange } from '../../etcd/src/kv/range.ts';
import type { Header } from '../../etcd/src/kv/transaction.ts';
import type { Event } from '../../etcd/src/kv/watch.ts';
import { eventToModel, headerToModel } from '../../etcd/src/wire/messages/convert.ts';
import { watchCancelError } from '../../etcd/src/wire/messages/index.ts';
import { KVService, WatchService } from '../../etcd/src/wire/messages/methods.ts';
import { HoldfastError } from '../../holdfast/src/model/errors.ts';
import type { Gateway } from './gateway.ts';

export interface Changes {
  readonly header: Header;
  /** Empty in the answer that confirms the watch. */
  readonly events: readonly Event[];
  /** When they arrived. Undefined for events from before the watch: etcd's history has no times. */
  readonly atMs: number | undefined;
}

export interface WatchOptions {
  readonly range: KeyRange;
  readonly signal: AbortSignal;
}

/**
 * Yields the changes from revision `from` on. Throws `compacted` when the server has compacted the
 * next revision, and `unavailable` when it ends the watch.
 */
export async function* watchChanges(
  gateway: Gateway,
  from: number,
  { range, signal }: WatchOptions,
): AsyncGenerator<Changes> {
  const createRequest = { key: range.key, rangeEnd: range.end, startRevision: from };
  let createdAt = Number.POSITIVE_INFINITY;
  for await (const answer of gateway.stream(WatchService.Watch, { createRequest }, signal)) {
    const { compactRevision, cancelReason } = answer;
    if (compactRevision > 0) {
      throw new HoldfastError(
        'compacted',
        'These changes are no longer available because the server compacted its history.',
        {
          compactRevision,
        },
      );
    }
    if (answer.canceled) throw watchCancelError(cancelReason);
    const header = headerToModel(answer.header);
    if (answer.created) createdAt = header.revision;
    const events = answer.events.map(eventToModel);
    const past = (events[0]?.kv.modRevision ?? 0) <= createdAt;
    yield { header, events, atMs: past ? undefined : Date.now() };
  }
  throw new HoldfastError('unavailable', 'The server stopped sending changes.');
}

/**
 * Yields the whole history that the server still has. If its beginning is compacted, the state at the
 * compacted revision comes first.
 */
export async function* watchHistory(
  gateway: Gateway,
  following: WatchOptions,
): AsyncGenerator<Changes> {
  let started = false;
  try {
    for await (const changes of watchChanges(gateway, 1, following)) {
      started ||= changes.events.length > 0;
      yield changes;
    }
  } catch (error) {
    const revision = HoldfastError.is(error, 'compacted') && error.details.compactRevision;
    if (started || !revision) throw error;
    yield await readAt(gateway, revision, following);
    yield* watchChanges(gateway, revision + 1, following);
  }
}

async function readAt(
  gateway: Gateway,
  revision: number,
  { range, signal }: WatchOptions,
): Promise<Changes> {
  const { key, end: rangeEnd } = range;
  const { kvs, header } = await gateway.call(KVService.Range, { key, rangeEnd, revision }, signal);
  // The oldest lock request holds. In another order a waiter would look like an earlier holder.
  kvs.sort((a, b) => a.createRevision - b.createRevision);
  const events = kvs.map((kv): Event => ({ type: 'put', kv }));
  return { header: headerToModel(header), events, atMs: undefined };
}
