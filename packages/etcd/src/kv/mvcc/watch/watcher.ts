/**
 * A single watch, which is either live or lagging.
 *
 * A live watch gets events directly from each commit. If its reader stalls and the memory budget
 * for slow readers runs out, the watch falls behind and records the next revision it needs. When
 * the reader resumes, the watch catches up from the log, or fails if those events have already been
 * compacted.
 */
import type { HoldfastError } from 'holdfast';
import type { Interval } from '../../model/range.ts';
import type { Revision } from '../../model/transaction.ts';
import { type QueueMemory, type WatchProducer, WatchQueue } from '../../model/watch/queue.ts';
import {
  type Event,
  type WatchBatch,
  type WatchRequest,
  watchedInterval,
  weighEvents,
} from '../../model/watch/watch.ts';
import { headerOf, type State } from '../layout.ts';
import { compactedError } from '../read/read.ts';
import type { CommitEvents } from './commit-events.ts';

export interface WatchGroup {
  readonly range: Interval;
  readonly watchers: Set<Watcher>;
  isIndexed: boolean;
  /** The first revision of a commit whose delivery is deferred. While this is set, the group is in no index. */
  firstUndeliveredRevision: Revision | undefined;
}

/** The part of `WatchHub` that a watcher uses. */
export interface WatchSource {
  /** The newest published state. A watch reports nothing after it. */
  readonly state: State;
  readonly memory: QueueMemory;
  /** Called when the watch falls behind. */
  fellBehind(watcher: Watcher): void;
  /** Called when the watch has caught up. */
  becameLive(watcher: Watcher): void;
  /** Deduplicates batches from the log: returns the equal batch of another watch, or else `batch`. */
  share(watcher: Watcher, batch: WatchBatch): WatchBatch;
  /** Called when the watch is behind and its reader waits for events. */
  catchUp(watcher: Watcher): void;
  leave(watcher: Watcher): void;
}

/** Events from the log are delivered when there are this many, or when they have `BATCH_BYTES`. */
const BATCH_EVENTS = 1_000;
const BATCH_BYTES = 1024 * 1024;

export class Watcher implements WatchProducer {
  readonly queue: WatchQueue;
  readonly range: Interval;
  readonly request: WatchRequest;
  /** The group of clients for which a server has opened the watch. */
  readonly clientGroup: string;
  /** The group that the hub has put the watch in when it last became live. */
  group: WatchGroup | undefined;
  readonly #source: WatchSource;
  /** The first revision that is not delivered; `undefined` while live. */
  #behindFrom: Revision | undefined;
  /** Events from the log that are not delivered yet. */
  #gathered: Event[] = [];
  #gatheredBytes = 0;
  /** The first revision that the watch reports. It may be in the future. */
  readonly #start: Revision;
  #isProgressWanted = false;
  #isQuiet = true;

  constructor(request: WatchRequest, source: WatchSource, clientGroup: string) {
    const { state } = source;
    this.clientGroup = clientGroup;
    this.request = request;
    this.#source = source;
    this.queue = new WatchQueue(this, source.memory);
    this.range = watchedInterval(request);
    const start = request.startRevision ?? 0;
    this.#start = start > 0 ? start : state.revision + 1;
    if (this.#start <= state.revision) this.#behindFrom = this.#start;
    if (start >= 0) this.queue.confirmCreated(headerOf(state));
    if (start !== 0 && start < state.compactRevision) this.queue.fail(compactedError(start, state));
  }

  get behindFrom(): Revision | undefined {
    return this.#behindFrom ?? this.group?.firstUndeliveredRevision;
  }

  get isLive(): boolean {
    return this.behindFrom === undefined && !this.queue.hasEnded;
  }

  get hasGathered(): boolean {
    return this.#gathered.length > 0;
  }

  /** Gives a live watch the events of a commit that changed something in its range. */
  offer(commit: CommitEvents): void {
    const batch = commit.batch(this.request, this.#start);
    if (batch === undefined) {
      if (this.#isProgressWanted) this.#sendProgress();
      return;
    }
    if (!this.queue.offer(batch)) {
      this.fallBehind(commit.firstRevision);
      return;
    }
    this.#isProgressWanted = false;
    this.#isQuiet = false;
  }

  /** Switches a live watch to reading the log, starting at `revision`. */
  fallBehind(revision: Revision): void {
    this.#behindFrom = Math.max(revision, this.#start);
    this.#source.fellBehind(this);
    if (this.queue.isReady) this.#source.catchUp(this);
  }

  /** Adds an event from the log. Returns false, without adding it, if the reader does not keep up. */
  gather(event: Event, revision: Revision): boolean {
    const isFull = this.#gathered.length >= BATCH_EVENTS || this.#gatheredBytes >= BATCH_BYTES;
    // The events of one revision are always delivered together.
    const isBatchOver = isFull && revision > this.#gathered.at(-1)!.kv.modRevision;
    if (isBatchOver && !this.deliverGathered(revision - 1)) return false;
    this.#gathered.push(event);
    this.#gatheredBytes += weighEvents([event]);
    return true;
  }

  /**
   * Delivers the gathered events, which are complete up to `revision`. Returns whether the reader keeps up. If
   * there is no memory for them, the watch reads them again later.
   */
  deliverGathered(revision: Revision): boolean {
    const events = this.#gathered;
    if (events.length > 0) {
      this.dropGathered();
      const header = { revision, epochNumber: this.#source.state.epochNumber };
      if (!this.queue.offer(this.#source.share(this, { header, events }))) return false;
      this.#isQuiet = false;
    }
    this.#behindFrom = revision + 1;
    return this.queue.isEmpty && !this.queue.hasEnded;
  }

  dropGathered(): void {
    this.#gathered = [];
    this.#gatheredBytes = 0;
  }

  /** Delivers the gathered events, which are complete up to the newest revision, and makes the watch live. */
  becomeLive(revision: Revision): void {
    this.deliverGathered(revision);
    if (this.#behindFrom !== revision + 1 || this.queue.hasEnded) return;
    this.#behindFrom = undefined;
    this.#source.becameLive(this);
    if (this.#isProgressWanted) this.#sendProgress();
  }

  requestProgress(): void {
    this.#isProgressWanted = true;
    if (this.isLive) this.#sendProgress();
  }

  /** Called by the hub from time to time for watches with `progressNotify`. */
  tick(): void {
    if (this.isLive && this.#isQuiet && this.queue.isEmpty) this.#sendProgress();
    this.#isQuiet = true;
  }

  /** With `progressNotify`, a live watch first reports its revision, so that the client can resume there. */
  fail(error: HoldfastError): void {
    if (this.isLive && this.request.progressNotify) this.#sendProgress();
    this.queue.fail(error);
  }

  onDrained(): void {
    if (this.#behindFrom !== undefined) this.#source.catchUp(this);
  }

  onEnd(): void {
    this.#source.leave(this);
  }

  /** Reports that all events up to now have been delivered. Does nothing if the watch starts in the future. */
  #sendProgress(): void {
    if (this.#source.state.revision < this.#start - 1) return;
    this.#isProgressWanted = false;
    this.queue.push({ header: headerOf(this.#source.state), events: [] });
  }
}
