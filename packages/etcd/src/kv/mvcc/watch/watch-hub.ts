/**
 * Manages a store's watches. Live watches get events directly from each commit, and lagging watches
 * catch up from the log.
 */
import type { HoldfastError } from 'holdfast';
import type { Store } from 'holdfast/internal';
import type { Revision } from '../../model/transaction.ts';
import { QueueMemory } from '../../model/watch/queue.ts';
import type { WatchBatch, WatchRequest } from '../../model/watch/watch.ts';
import type { RevisionChanges } from '../layout.ts';
import { headerOf, LOG_END, logKey, type State } from '../layout.ts';
import { compactedError } from '../read/read.ts';
import type { StepRunner } from '../step-runner.ts';
import type { Steps } from '../steps.ts';
import { CatchUp } from './catch-up.ts';
import { CatchUpLanes } from './catch-up-lanes.ts';
import { ChangeEvent } from './change-event.ts';
import { CommitEvents } from './commit-events.ts';
import { WatchIndex, weighRange } from './watch-index.ts';
import { Watcher, type WatchGroup, type WatchSource } from './watcher.ts';

/**
 * Limits the matches of one commit with watched ranges, not counting the first match of each change. Watches of ranges
 * that match beyond the limit read their events from the log, because all requests wait for `publish`.
 */
const MATCHES_MAX = 32_768;
/** Watches that get the events of a commit in `publish`. The others get them later, in slices. */
const SERVED_MAX = 1_024;
/** Watches that get events in one step of a slice. */
const STEP_WATCHES = 64;
/**
 * Watches at most this far behind do not wait for watches that read more past revisions. This covers the watches of
 * waiting locks, and most watches that resume after a lost connection.
 */
const RECENT_REVISIONS = 1_000;

export class WatchHub implements WatchSource {
  readonly memory: QueueMemory = new QueueMemory();
  #state: State;
  /**
   * The first commit after a start skips the revisions between `from` and `to`. A watch that starts at a skipped
   * revision comes from a lost epoch.
   */
  readonly #gap: { readonly from: Revision; readonly to: Revision };
  readonly #store: Pick<Store, 'committed'>;
  readonly #runner: StepRunner;
  readonly #live = new WatchIndex();
  /** Groups of live watches that get the events of a commit later. */
  readonly #due = new Set<WatchGroup>();
  /**
   * The latest commit's events that these groups are still waiting for. If another commit arrives
   * first, they read the log instead.
   */
  readonly #dueEvents = new Map<WatchGroup, CommitEvents>();
  #serving: Promise<void> | undefined;
  readonly #behind = new Set<Watcher>();
  /** The watches with `progressNotify`, live or behind. */
  readonly #notified = new Set<Watcher>();
  readonly #lanes: CatchUpLanes;

  /** `revisionMin`: the first commit raises the revision to this. */
  constructor(
    store: Pick<Store, 'committed'>,
    state: State,
    runner: StepRunner,
    revisionMin: Revision,
  ) {
    this.#store = store;
    this.#runner = runner;
    this.#state = state;
    this.#gap = { from: state.revision, to: revisionMin };
    this.#lanes = new CatchUpLanes(
      (slower) => new CatchUp(store, () => this.#state, runner, slower),
    );
  }

  get state(): State {
    return this.#state;
  }

  get size(): number {
    let size = this.#live.size + this.#behind.size;
    for (const group of this.#due) {
      // A group keeps the watches that it has served, because removing them takes as long as serving them.
      for (const one of group.watchers) if (one.group === group && !this.#behind.has(one)) size++;
    }
    return size;
  }

  /** How many revisions the slowest watch is behind. */
  get lagRevisions(): number {
    const next = this.#state.revision + 1;
    let slowest = next;
    for (const { behindFrom = next } of this.#behind) {
      slowest = Math.min(slowest, behindFrom);
    }
    return slowest === next ? 0 : this.#store.committed.count(logKey(slowest), LOG_END);
  }

  watch(request: WatchRequest, clientGroup = ''): Watcher {
    const watcher = new Watcher(request, this, clientGroup);
    const { startRevision = 0 } = request;
    const { from, to } = this.#gap;
    if (startRevision > from + 1 && startRevision < to) {
      watcher.queue.fail(compactedError(startRevision, { ...this.#state, compactRevision: to }));
    }
    if (watcher.isLive) this.#addLive(watcher);
    else if (!watcher.queue.hasEnded) this.#behind.add(watcher);
    if (request.progressNotify && !watcher.queue.hasEnded) this.#notified.add(watcher);
    return watcher;
  }

  /** Publishes a durable commit: the new state, and the changes of each revision. */
  publish(state: State, revisions: readonly RevisionChanges[]): void {
    this.#state = state;
    if (revisions.length === 0) return;
    this.#dueEvents.clear();
    if (this.#live.size === 0) return;
    const header = headerOf(state);
    const { all, byGroup } = this.#match(revisions);
    const shared = new CommitEvents(header, all);
    const now: [WatchGroup, CommitEvents][] = [];
    const later: WatchGroup[] = [];
    let served = 0;
    for (const [group, changes] of byGroup) {
      // The ranges that contain all changes also share the batches, and so their encoded form.
      const events = changes.length === all.length ? shared : new CommitEvents(header, changes);
      const work = group.watchers.size * events.deliveryCost;
      if (served + work > SERVED_MAX) {
        this.#dueEvents.set(group, events);
        later.push(group);
        continue;
      }
      served += work;
      now.push([group, events]);
    }
    this.#serveLater(later, (group) => this.#dueEvents.get(group)!.firstRevision);
    for (const [{ watchers }, events] of now) for (const watcher of watchers) watcher.offer(events);
  }

  /** Sends progress to watches that asked for it and had no events. */
  tick(): void {
    // Fails only if the kv is closing.
    this.#runner.run(this.#tickInSteps()).catch(() => {});
  }

  *#tickInSteps(): Steps<void> {
    let visited = 0;
    for (const watcher of this.#notified) {
      watcher.tick();
      if (++visited % STEP_WATCHES === 0) yield;
    }
  }

  failAll(error: HoldfastError): void {
    for (const watcher of [...this.#watchers()]) watcher.fail(error);
  }

  /** Resolves when all watches with waiting readers are up to date. */
  async caughtUp(): Promise<void> {
    await this.#serving;
    await this.#lanes.settled();
  }

  fellBehind(watcher: Watcher): void {
    this.#live.delete(watcher);
    this.#behind.add(watcher);
  }

  becameLive(watcher: Watcher): void {
    this.#behind.delete(watcher);
    this.#addLive(watcher);
  }

  catchUp(watcher: Watcher): void {
    this.#lanes.add(watcher, watcher.behindFrom! < this.#state.revision - RECENT_REVISIONS);
  }

  share(watcher: Watcher, batch: WatchBatch): WatchBatch {
    return this.#lanes.share(watcher, batch);
  }

  leave(watcher: Watcher): void {
    this.#live.delete(watcher);
    if (watcher.group?.firstUndeliveredRevision) watcher.group.watchers.delete(watcher);
    this.#behind.delete(watcher);
    this.#notified.delete(watcher);
    this.#lanes.delete(watcher);
  }

  *#watchers(): Iterable<Watcher> {
    yield* this.#live.watchers();
    for (const { watchers } of this.#due) yield* watchers;
    yield* this.#behind;
  }

  #addLive(watcher: Watcher): void {
    watcher.group = this.#live.add(watcher);
  }

  #serveLater(
    groups: readonly WatchGroup[],
    firstUndeliveredRevision: (group: WatchGroup) => Revision,
  ): void {
    if (groups.length === 0) return;
    this.#live.deleteGroups(groups);
    for (const group of groups) {
      group.firstUndeliveredRevision = firstUndeliveredRevision(group);
      this.#due.add(group);
    }
    this.#serving ??= this.#serveDue();
  }

  async #serveDue(): Promise<void> {
    try {
      while (this.#due.size > 0) await this.#runner.run(this.#serveInSteps());
    } catch {
      // The kv is closing. It ends the watches itself.
    }
    this.#serving = undefined;
  }

  *#serveInSteps(): Steps<void> {
    let served = 0;
    for (const group of this.#due) {
      let events = this.#dueEvents.get(group);
      let next: WatchGroup | undefined;
      for (const watcher of group.watchers) {
        if (events) {
          next = this.#live.add(watcher, next);
          watcher.group = next;
          watcher.offer(events);
        } else watcher.fallBehind(group.firstUndeliveredRevision!);
        served += (events?.deliveryCost ?? 1) * weighRange(group.range);
        if (served < STEP_WATCHES) continue;
        served = 0;
        yield;
        events = this.#dueEvents.get(group);
      }
      this.#due.delete(group);
    }
  }

  /** Finds the changes that live watches report: `all` of them, and those in the range of each group. */
  #match(revisions: readonly RevisionChanges[]): Matching {
    const all: ChangeEvent[] = [];
    const byGroup = new Map<WatchGroup, ChangeEvent[]>();
    const later: WatchGroup[] = [];
    let matches = 0;
    for (const { revision, changes } of revisions) {
      for (const change of changes) {
        let event: ChangeEvent | undefined;
        this.#live.match(change.key, (group) => {
          const isFurther = event !== undefined && !group.range.single;
          if (isFurther) matches += weighRange(group.range);
          if (isFurther && matches > MATCHES_MAX) {
            byGroup.delete(group);
            later.push(group);
            return;
          }
          event ??= new ChangeEvent(change, revision);
          const own = byGroup.get(group);
          if (own) own.push(event);
          else byGroup.set(group, [event]);
        });
        if (event) all.push(event);
        if (later.length > 0) this.#serveLater(later.splice(0), () => revisions[0]!.revision);
      }
    }
    return { all, byGroup };
  }
}

interface Matching {
  readonly all: readonly ChangeEvent[];
  readonly byGroup: ReadonlyMap<WatchGroup, readonly ChangeEvent[]>;
}
