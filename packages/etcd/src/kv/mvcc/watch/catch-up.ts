/**
 * Delivers past events to lagging watches. A single time-sliced pass over the log serves many
 * watches. Each watch joins at the revision it needs, and stays only as long as its reader keeps
 * up.
 */
import { HoldfastError } from 'holdfast';
import type { Store } from 'holdfast/internal';
import type { Revision } from '../../model/transaction.ts';
import type { WatchBatch } from '../../model/watch/watch.ts';
import { decodeState, type LoggedChange, STATE_KEY, type State } from '../layout.ts';
import { compactedError } from '../read/read.ts';
import type { StepRunner } from '../step-runner.ts';
import { type Steps, sortInSteps } from '../steps.ts';
import { ChangeEvent } from './change-event.ts';
import { LogCursor } from './log-cursor.ts';
import { WatchIndex, weighRange } from './watch-index.ts';
import type { Watcher } from './watcher.ts';

/** Gathered events are delivered when their total over all watches of a pass exceeds this. */
const GATHERED_BYTES_MAX = 16 * 1024 * 1024;
/**
 * If the events of one revision take too much memory for all watches of a pass, this many watches stay in the pass. The
 * rest get the events in later passes.
 */
const WATCHES_MIN = 16;
/** The memory that a gathered event takes for each watch. */
const REFERENCE_BYTES = 16;
/** The most watches in one pass. A single step may have to give one change to all of them. */
const PASS_WATCHES = 8_192;
/** How many watches join the pass, or have their events delivered, in one step. */
const STEP_WATCHES = 64;

export class CatchUp {
  readonly #store: Pick<Store, 'committed'>;
  readonly #state: () => State;
  readonly #runner: StepRunner;
  readonly #slower: CatchUp | undefined;
  /** Watches of the current pass. */
  readonly #served = new Set<Watcher>();
  /** Watches of the pass that have not joined yet, because they start later. The last one joins next. */
  #upcoming: Watcher[] = [];
  /** Watches that have joined, indexed by range and event type, so that a change visits only matching watches. */
  readonly #puts = new WatchIndex();
  readonly #deletes = new WatchIndex();
  /** Watches for the next pass. */
  readonly #waiting = new Set<Watcher>();
  #running: Promise<void> | undefined;
  #cursor = new LogCursor(0);
  #gatheredBytes = 0;
  /** The last batch of the current pass. */
  #delivered: WatchBatch | undefined;

  /** `slower` gets the watches that turn out to have very many events, so that they do not delay those with few. */
  constructor(
    store: Pick<Store, 'committed'>,
    state: () => State,
    runner: StepRunner,
    slower?: CatchUp,
  ) {
    this.#slower = slower;
    this.#store = store;
    this.#state = state;
    this.#runner = runner;
  }

  get isEmpty(): boolean {
    return this.#served.size === 0 && this.#waiting.size === 0;
  }

  has(watcher: Watcher): boolean {
    return this.#served.has(watcher) || this.#waiting.has(watcher);
  }

  /** Adds a watch that is behind and whose reader waits for events. The watch must not be in any pass yet. */
  add(watcher: Watcher): void {
    this.#waiting.add(watcher);
    this.#running ??= this.#serveAll();
  }

  /** Resolves when all watches with waiting readers are up to date. */
  async settled(): Promise<void> {
    await this.#running;
  }

  delete(watcher: Watcher): void {
    this.#waiting.delete(watcher);
    if (!this.#served.delete(watcher)) return;
    this.#puts.delete(watcher);
    this.#deletes.delete(watcher);
  }

  /** Watches with the same events share a batch, and so its encoded form. */
  share(batch: WatchBatch): WatchBatch {
    if (!this.#delivered || !areEqual(this.#delivered, batch)) this.#delivered = batch;
    return this.#delivered;
  }

  async #serveAll(): Promise<void> {
    try {
      while (this.#waiting.size > 0) await this.#runner.run(this.#pass());
    } catch {
      // The kv is closing. It ends the watches itself.
    }
    this.#running = undefined;
  }

  *#pass(): Steps<void> {
    try {
      yield* this.#begin();
      while (this.#served.size > 0) if (this.#step()) yield;
    } catch (error) {
      const failure = HoldfastError.from(error, 'rejected');
      for (const watcher of [...this.#served, ...this.#waiting]) watcher.queue.fail(failure);
    } finally {
      this.#upcoming = [];
      this.#delivered = undefined;
    }
  }

  /** Starts a pass at the oldest revision that a waiting watch needs. */
  *#begin(): Steps<void> {
    const watchers: Watcher[] = [];
    for (const watcher of this.#waiting) {
      if (watchers.length === PASS_WATCHES) break;
      watchers.push(watcher);
      this.#waiting.delete(watcher);
      this.#served.add(watcher);
    }
    this.#upcoming = yield* sortInSteps(watchers, (a, b) => startOf(b) - startOf(a));
    this.#cursor = new LogCursor(startOf(this.#upcoming.at(-1)));
  }

  /** Does one step. Returns whether the event loop should run now. */
  #step(): boolean {
    // A compaction may have removed revisions from the log before the published state shows it.
    const { compactRevision } = decodeState(this.#store.committed.get(STATE_KEY));
    const state = { ...this.#state(), compactRevision };
    const { revision, isBetweenRevisions } = this.#cursor;
    if (revision < state.compactRevision) this.#failCompacted(state);
    else if (isBetweenRevisions && this.#gatheredBytes > GATHERED_BYTES_MAX) {
      this.#deliver(revision - 1);
    } else if (revision > state.revision) this.#release(state);
    else if (startOf(this.#upcoming.at(-1)) <= revision) this.#join(revision);
    else {
      const visit = (change: LoggedChange, at: Revision) => this.#visit(change, at, state);
      const to = Math.min(state.revision, startOf(this.#upcoming.at(-1)) - 1);
      return this.#cursor.advance(this.#store.committed, to, visit);
    }
    return true;
  }

  /** Adds watches that need this revision. */
  #join(revision: Revision): void {
    for (let joined = 0; joined < STEP_WATCHES; ) {
      if (startOf(this.#upcoming.at(-1)) > revision) return;
      const watcher = this.#upcoming.pop()!;
      joined += weighRange(watcher.range);
      if (!this.#served.has(watcher)) continue;
      if (!watcher.request.noPut) this.#puts.add(watcher);
      if (!watcher.request.noDelete) this.#deletes.add(watcher);
    }
  }

  /** Gives a change to the watches of its key. Returns their total weight (see `weighRange`). */
  #visit(change: LoggedChange, revision: Revision, state: State): number {
    const event = new ChangeEvent(change, revision);
    let work = 0;
    const index = change.after ? this.#puts : this.#deletes;
    index.match(change.key, ({ watchers }) => {
      for (const watcher of watchers) {
        work += weighRange(watcher.range);
        const former = watcher.request.prevKv === true && revision > state.compactRevision;
        if (!watcher.gather(event.event(former), revision)) this.delete(watcher);
        this.#gatheredBytes += REFERENCE_BYTES;
      }
    });
    this.#gatheredBytes += event.sizeBytes;
    if (this.#gatheredBytes > 2 * GATHERED_BYTES_MAX) this.#postpone();
    return work;
  }

  /** Moves watches to a later pass, to free memory in the middle of a revision. */
  #postpone(): void {
    let kept = 0;
    for (const watcher of this.#served) {
      if (!watcher.hasGathered || kept++ < WATCHES_MIN) continue;
      watcher.dropGathered();
      this.delete(watcher);
      (this.#slower ?? this).add(watcher);
    }
    this.#gatheredBytes = GATHERED_BYTES_MAX;
  }

  /** Delivers the gathered events. A watch leaves the pass if its reader does not keep up. */
  #deliver(revision: Revision): void {
    let served = 0;
    for (const watcher of this.#served) {
      if (!watcher.hasGathered) continue;
      if (!watcher.deliverGathered(revision)) this.delete(watcher);
      served += weighRange(watcher.range);
      if (served >= STEP_WATCHES) return;
    }
    this.#gatheredBytes = 0;
  }

  /**
   * Ends the pass at the newest revision. If a commit comes between two steps, the pass continues with it.
   */
  #release({ revision }: State): void {
    let served = 0;
    for (const watcher of this.#served) {
      watcher.becomeLive(revision);
      this.delete(watcher);
      served += weighRange(watcher.range);
      if (served >= STEP_WATCHES) return;
    }
    this.#gatheredBytes = 0;
  }

  #failCompacted(state: State): void {
    for (const watcher of [...this.#served]) {
      const { behindFrom = 0 } = watcher;
      if (behindFrom < state.compactRevision) watcher.queue.fail(compactedError(behindFrom, state));
    }
    this.#cursor = new LogCursor(state.compactRevision);
  }
}

/** The first revision that a watch needs; infinite if there is no watch. */
function startOf(watcher: Watcher | undefined): Revision {
  return watcher?.behindFrom ?? Number.POSITIVE_INFINITY;
}

/** Whether both batches consist of the same event objects. */
function areEqual(a: WatchBatch, b: WatchBatch): boolean {
  const { length } = a.events;
  if (a.header.revision !== b.header.revision || length !== b.events.length) return false;
  // A loop, because there may be 100,000 events for each watch.
  for (let i = 0; i < length; i++) if (a.events[i] !== b.events[i]) return false;
  return true;
}
