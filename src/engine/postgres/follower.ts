/**
 * Follows the log for all watches of this process. One query reads new entries for all watches that are up to
 * date. Watches that are behind read the log in groups, and only a few groups between two such queries.
 * The follower reads after a notification, after a write of this process and when a reader needs more events.
 * Otherwise it polls. While the database cannot be reached, watches wait.
 *
 * Invariant: a watch gets each revision after its start exactly once, in order, with all its events. Each
 * poll returns everything up to `upto`, and positions change only to that value. If the database may have
 * lost changes, positions in its log are meaningless. Then all watches fail with `compacted`, so that their
 * readers read the keys again.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { type Bytes, compareBytes } from '../../base/bytes.ts';
import { type Clock, sleep } from '../../base/clock.ts';
import type { Interval } from '../../kv/model/range.ts';
import type { Header, KeyValue, Revision } from '../../kv/model/transaction.ts';
import { QueueMemory } from '../../kv/model/watch/queue.ts';
import type { Event, WatchRequest } from '../../kv/model/watch/watch.ts';
import { HoldfastError } from '../../model/errors.ts';
import { boundToHex, decodeKv, type Json, type KvJson, unhex } from './encode.ts';
import { EventIndex } from './event-index.ts';
import type { Answer, Exchange } from './exchange.ts';
import { ExchangeError } from './faults.ts';
import { REVISION_BYTES_MAX } from './sql/queries.ts';
import { Watcher, type WatchFeed } from './watcher.ts';

/** `[revision, deleted, key, value, created, version, lease, previous?]` */
type EventJson = readonly [number, 0 | 1, string, string, number, number, string, KvJson?];

interface PollAnswer extends Answer {
  readonly upto: number;
  /** The requested revisions have been compacted. */
  readonly lost?: true;
  /** The revision `upto` is too large to be read. These are its lowest and highest key. */
  readonly skipped?: readonly [string, string];
}

export interface FollowerOptions {
  readonly exchange: Exchange;
  readonly clock: Clock;
  /** The time between two polls without notifications. */
  readonly pollMs: number;
  /** The time between two polls with notifications. Polls are still needed, because a notification may be lost. */
  readonly notifiedPollMs: number;
}

/** With more ranges than this, the whole log is read and filtered in this process. */
const RANGES_MAX = 50;
const RETRY_MS = 100;
/** The most groups of lagging watches that read the log in one round, before the other watches get new events. */
const BEHIND_MAX = 8;
/** Watches whose positions differ by at most this catch up together. Each waiter of a lock starts a little behind. */
const GROUP_REVISIONS = 1_000;
/** Delivery yields to the event loop after this many watches and events, counted together. */
const WORK_PER_TURN = 4_096;

export class Follower implements WatchFeed {
  readonly memory: QueueMemory = new QueueMemory();
  readonly #options: FollowerOptions;
  readonly #watchers = new Set<Watcher>();
  /** All watches that are up to date have the events up to this revision. */
  #position: Revision | undefined;
  /** The history to which `#position` belongs; see `Exchange.historyOf`. */
  #history = '';
  #running = false;
  #woken = false;
  #notified = false;
  #cancelWait: (() => void) | undefined;
  #endWait: (() => void) | undefined;

  constructor(options: FollowerOptions) {
    this.#options = options;
  }

  watch(request: WatchRequest): Watcher {
    const watcher = new Watcher(request, this, this.#options.exchange.historyOf());
    this.#watchers.add(watcher);
    this.wake();
    return watcher;
  }

  get size(): number {
    return this.#watchers.size;
  }

  /** Sets whether notifications work. While they do, polls are rare. */
  setNotified(notified: boolean): void {
    this.#notified = notified;
    this.wake();
  }

  /** Takes the newest revision from an answer, and polls if it is new. */
  noteRevision(revision: Revision): void {
    if (this.#position !== undefined && revision > this.#position) this.wake();
  }

  /** Polls soon. */
  wake(): void {
    this.#woken = true;
    this.#endWait?.();
    if (!this.#running && this.#watchers.size > 0) {
      this.#running = true;
      void this.#run();
    }
  }

  leave(watcher: Watcher): void {
    this.#watchers.delete(watcher);
    if (this.#watchers.size === 0) this.#endWait?.();
  }

  /** Resolves when the watches have reached `revision`, when there is no watch, or after `limitMs`. */
  async reach(revision: Revision, limitMs: number): Promise<void> {
    const { clock } = this.#options;
    const endMs = clock.now() + limitMs;
    while (this.#watchers.size > 0 && (this.#position ?? 0) < revision && clock.now() < endMs) {
      this.wake();
      await sleep(clock, 2);
    }
  }

  failAll(error: HoldfastError): void {
    for (const watcher of [...this.#watchers]) watcher.queue.fail(error);
  }

  /** Called from time to time. Requests progress for watches with `progressNotify` that had no events. */
  tick(): void {
    for (const watcher of this.#watchers) {
      if (watcher.request.progressNotify && watcher.isQuiet && watcher.queue.isEmpty) {
        watcher.isProgressWanted = true;
      }
      watcher.isQuiet = true;
    }
    this.wake();
  }

  async #run(): Promise<void> {
    while (this.#watchers.size > 0) {
      this.#woken = false;
      try {
        await this.#round();
        if (!this.#woken)
          await this.#wait(this.#notified ? this.#options.notifiedPollMs : this.#options.pollMs);
      } catch (error) {
        this.#failed(error);
        await this.#wait(RETRY_MS);
      }
    }
    this.#position = undefined;
    this.#running = false;
  }

  /** Gives new watches a position, reads new log entries, and continues with watches that are behind. */
  async #round(): Promise<void> {
    const newcomers = [...this.#watchers].filter((watcher) => watcher.next === undefined);
    const asked = [...this.#watchers].filter((watcher) => watcher.isProgressWanted);
    for (let atHead = false; !atHead; ) {
      const answer = await this.#poll(this.#position, [...this.#watchers]);
      for (const watcher of newcomers.splice(0)) this.#place(watcher, answer);
      await this.#advance(answer);
      atHead = (this.#position ?? 0) >= answer.h;
    }
    await this.#catchUpSome();
    for (const watcher of asked) this.#progress(watcher);
  }

  /** Gives a new watch its position, from the answer to a poll that started after the watch was created. */
  #place(watcher: Watcher, answer: Answer): void {
    if (watcher.queue.hasEnded) return;
    const { startRevision = 0 } = watcher.request;
    if (startRevision < 0) {
      watcher.queue.fail(compacted(startRevision, answer));
      return;
    }
    watcher.place(headerOf(answer), startRevision > 0 ? startRevision : answer.h + 1);
    if (startRevision > 0 && startRevision < answer.compacted) {
      watcher.queue.fail(compacted(startRevision, answer));
    }
  }

  async #advance(answer: PollAnswer): Promise<void> {
    const position = this.#position ?? answer.h;
    if (answer.lost) {
      // The watches are behind now. They fail when they read the log.
      this.#position = answer.h;
      return;
    }
    const upto = this.#position === undefined ? answer.h : Math.max(answer.upto, position);
    const due = [...this.#watchers].filter(({ next = 0 }) => next > position && next <= upto);
    await this.#deliver(due, { ...answer, upto });
    this.#position = upto;
  }

  /** Offers the events of an answer. Pauses for the event loop, because many watches may want many events. */
  async #deliver(watchers: readonly Watcher[], answer: PollAnswer): Promise<void> {
    const events = new EventIndex(decodeEvents(answer));
    const header = { revision: answer.upto, era: answer.era };
    const skipped = answer.skipped?.map(unhex);
    let work = 0;
    for (const watcher of watchers) {
      if (watcher.queue.hasEnded || watcher.full) continue;
      if (skipped && overlaps(watcher.range, skipped[0]!, skipped[1]!)) {
        watcher.queue.fail(tooLarge(answer.upto));
        continue;
      }
      const own = events.inRange(watcher.range);
      watcher.offer(header, own);
      work += 1 + own.length;
      if (work < WORK_PER_TURN) continue;
      work = 0;
      await nextTurn();
    }
  }

  /** Continues with the watches that lack the fewest revisions. The others follow in later rounds. */
  async #catchUpSome(): Promise<void> {
    const groups = groupByPosition([...this.#watchers].filter(this.#isBehind));
    for (const group of groups.splice(0, BEHIND_MAX)) await this.#catchUp(group);
    if (groups.length > 0) this.#woken = true;
  }

  readonly #isBehind = ({ next, full, queue }: Watcher): boolean =>
    next !== undefined && next <= (this.#position ?? 0) && !full && !queue.hasEnded;

  async #catchUp(group: readonly Watcher[]): Promise<void> {
    for (let left = group; ; ) {
      left = left.filter(this.#isBehind);
      if (left.length === 0) return;
      const position = this.#position!;
      const from = left.reduce((least, { next }) => Math.min(least, next!), position);
      const answer = await this.#poll(from - 1, left, position);
      if (answer.lost) {
        for (const { next = 0, queue } of left) {
          if (next === from || next < answer.compacted) queue.fail(compacted(next, answer));
        }
        continue;
      }
      await this.#deliver(
        left.filter(({ next }) => next! <= answer.upto),
        answer,
      );
      // If these watches are far behind, the other watches do not wait for them.
      if (answer.upto < Math.max(from, position - GROUP_REVISIONS)) {
        this.#woken = true;
        return;
      }
    }
  }

  #progress(watcher: Watcher): void {
    const position = this.#position;
    const { next } = watcher;
    // Progress means that all events so far were delivered. It is never reported before the start of the
    // watch.
    if (watcher.queue.hasEnded || !watcher.isProgressWanted || position === undefined) return;
    if (next !== position + 1) return;
    const { era } = this.#options.exchange.header;
    watcher.reportProgress({ revision: position, era });
  }

  async #poll(
    after: Revision | undefined,
    watchers: readonly Watcher[],
    upto?: Revision,
  ): Promise<PollAnswer> {
    const body: Json = {
      // Without a position, only the newest revision is needed.
      after: after ?? 2 ** 53,
      ...(upto !== undefined && { upto }),
      ...(watchers.some(({ request }) => request.prevKv) && { pk: 1 }),
      ...rangesOf(watchers),
    };
    const answer = (await this.#options.exchange.ask('poll', body)) as PollAnswer;
    this.#failOutdated(answer);
    return answer;
  }

  /** Fails the watches whose positions date from before the database may have lost changes. */
  #failOutdated(answer: Answer): void {
    const { compacted: compactRevision } = answer;
    const history = this.#options.exchange.historyOf(answer);
    if (this.#history !== history) this.#position = undefined;
    this.#history = history;
    for (const watcher of [...this.#watchers]) {
      if (watcher.history === history) continue;
      const hasPosition = watcher.next !== undefined || (watcher.request.startRevision ?? 0) > 0;
      watcher.history = history;
      if (hasPosition) {
        const message =
          'the database was promoted or restored and may have lost changes; read anew';
        watcher.queue.fail(new HoldfastError('compacted', message, { compactRevision }));
      }
    }
  }

  #failed(error: unknown): void {
    if (!(error instanceof ExchangeError)) this.failAll(HoldfastError.from(error, 'rejected'));
    else if (!error.fault.canRetry) this.failAll(error.report(false));
  }

  #wait(ms: number): Promise<void> {
    const { clock } = this.#options;
    return new Promise((resolve) => {
      const end = (): void => {
        this.#cancelWait?.();
        this.#cancelWait = undefined;
        this.#endWait = undefined;
        resolve();
      };
      this.#endWait = end;
      this.#cancelWait = clock.wakeAt(clock.now() + ms, end, true);
    });
  }
}

/** Groups watches whose positions are close to each other, the newest first. */
function groupByPosition(watchers: Watcher[]): Watcher[][] {
  const groups: Watcher[][] = [];
  for (const watcher of watchers.sort((a, b) => b.next! - a.next!)) {
    const last = groups.at(-1);
    if (last && last[0]!.next! - watcher.next! <= GROUP_REVISIONS) last.push(watcher);
    else groups.push([watcher]);
  }
  return groups;
}

function rangesOf(watchers: readonly Watcher[]): Json {
  const ranges = new Map<string, readonly [string, string]>();
  for (const { range } of watchers) {
    const low = boundToHex(range.start);
    const high = boundToHex(range.end);
    ranges.set(`${low}-${high}`, [low, high]);
    if (ranges.size > RANGES_MAX) return {};
  }
  if (ranges.size === 0) return {};
  const pairs = [...ranges.values()];
  return { low: pairs.map(([low]) => low), high: pairs.map(([, high]) => high) };
}

function headerOf(answer: Answer): Header {
  return { revision: answer.h, era: answer.era };
}

function compacted(revision: Revision, answer: Answer): HoldfastError {
  const compactRevision = answer.compacted;
  const message = `revision ${revision} has been compacted; the oldest readable is ${compactRevision}`;
  return new HoldfastError('compacted', message, { compactRevision });
}

/** Clients react to `compacted` by reading the keys again, which is the remedy here, too. */
function tooLarge(revision: Revision): HoldfastError {
  const message = `revision ${revision} has changed more than ${REVISION_BYTES_MAX} bytes, which a watch cannot follow; read anew`;
  return new HoldfastError('compacted', message, { compactRevision: revision + 1 });
}

function overlaps({ start, end }: Interval, lowest: Bytes, highest: Bytes): boolean {
  return compareBytes(start, highest) <= 0 && (!end || compareBytes(lowest, end) < 0);
}

function decodeEvents(answer: PollAnswer): Event[] {
  return ((answer.a ?? []) as readonly EventJson[]).map(
    ([modRevision, deleted, key, value, createRevision, version, lease, previous]) => {
      const kv: KeyValue = {
        key: unhex(key),
        value: unhex(value),
        createRevision,
        modRevision,
        version,
        lease: BigInt(lease),
      };
      const type = deleted ? 'delete' : 'put';
      return previous ? { type, kv, prevKv: decodeKv(previous) } : { type, kv };
    },
  );
}
