/**
 * Follows a key or a range: yields its state, then every change. After a lost connection, a compaction or an
 * overrun it yields the state again. No change is missed, and revisions never go back: a state that is older
 * than the last update is read again.
 */
import { abortable } from '../base/abort.ts';
import { backOff } from '../base/backoff.ts';
import { binaryString } from '../base/bytes.ts';
import type { Kv } from '../kv/contract.ts';
import { HoldfastError } from '../model/errors.ts';
import type { KeyRange } from '../kv/model/range.ts';
import type { Header, KeyValue, Revision } from '../kv/model/transaction.ts';
import type { Event, Watch } from '../kv/model/watch/watch.ts';
import {
  ANSWER_MS_MAX,
  type Authority,
  canResumeWatch,
  isTransient,
  noAnswerError,
} from './recipes/authority/authority.ts';
import { withTimeout } from './limits.ts';

export type RangeUpdate =
  | { readonly type: 'state'; readonly header: Header; readonly kvs: readonly KeyValue[] }
  | { readonly type: 'events'; readonly header: Header; readonly events: readonly Event[] };

/**
 * Ends without an error only when `signal` aborts. `onWatch` receives each new watch, so that the caller can request
 * progress. With `onWatch`, some updates contain no events.
 */
export async function* follow(
  authority: Authority,
  range: KeyRange,
  signal: AbortSignal,
  onWatch?: (watch: Watch) => void,
): AsyncGenerator<RangeUpdate, void, undefined> {
  const { engine, clock } = authority;
  let latest: Header = { revision: 0, era: 0 };
  let resumeAt: Revision | undefined;
  let era = 0;
  // Engines fail only the watches that are open when history is lost. A slow reader may have no watch open at that
  // moment, so each new watch checks the era.
  const checkEra = (created: Header): void => {
    const isNew = created.era > Math.max(era, latest.era);
    era = Math.max(era, created.era);
    if (isNew) throw new HoldfastError('compacted', 'the authority has begun a new era');
  };
  for (let attempt = 0; !signal.aborted; attempt++) {
    try {
      if (resumeAt === undefined) {
        const reading = abortable(engine.range(range), signal);
        // The limit grows, because a large range may need more time.
        const state = await withTimeout(clock, reading, ANSWER_MS_MAX * (attempt + 1));
        if (!state) throw noAnswerError();
        if (isOlder(state.header, latest)) {
          await backOff(authority, attempt);
          continue;
        }
        latest = state.header;
        resumeAt = state.header.revision + 1;
        yield { type: 'state', header: state.header, kvs: state.kvs };
      }
      for await (const batch of watchBatches(engine, range, resumeAt, signal, {
        onWatch,
        onCreated: checkEra,
      })) {
        attempt = 0;
        latest = batch.header;
        resumeAt = batch.header.revision + 1;
        yield { type: 'events', header: batch.header, events: batch.events };
      }
    } catch (error) {
      if (signal.aborted) return;
      if (!canResumeWatch(error)) throw error;
      if (!isTransient(error)) resumeAt = undefined;
    }
    if (!signal.aborted) await backOff(authority, attempt);
  }
}

/** Applies an update to a copy of the range. The keys of the map are made by `binaryString`. */
export function applyUpdate(keys: Map<string, KeyValue>, change: RangeUpdate): void {
  if (change.type === 'state') {
    keys.clear();
    for (const kv of change.kvs) keys.set(binaryString(kv.key), kv);
    return;
  }
  for (const { type, kv } of change.events) {
    if (type === 'delete') keys.delete(binaryString(kv.key));
    else keys.set(binaryString(kv.key), kv);
  }
}

/** Revisions may be lower in a later era, as after a restore. */
export function isOlder(header: Header, latest: Header): boolean {
  return (
    header.era < latest.era || (header.era === latest.era && header.revision < latest.revision)
  );
}

interface WatchListeners {
  readonly onWatch: ((watch: Watch) => void) | undefined;
  /** Throws to end the watch. */
  readonly onCreated: (header: Header) => void;
}

async function* watchBatches(
  engine: Kv,
  range: KeyRange,
  startRevision: Revision,
  signal: AbortSignal,
  { onWatch, onCreated }: WatchListeners,
): AsyncGenerator<{ readonly header: Header; readonly events: readonly Event[] }, void, undefined> {
  const watch: Watch = engine.watch({
    ...range,
    startRevision,
    progressNotify: onWatch !== undefined,
  });
  onWatch?.(watch);
  const iterator = watch[Symbol.asyncIterator]();
  try {
    onCreated(await abortable(watch.created, signal));
    for (;;) {
      const step = await abortable(iterator.next(), signal);
      if (step.done) throw new HoldfastError('unavailable', 'the watch ended');
      yield step.value;
    }
  } finally {
    void watch.close().catch(() => {});
  }
}
