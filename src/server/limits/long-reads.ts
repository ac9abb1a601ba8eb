/**
 * Schedules reads of many keys. Short reads are answered at once, as long as the engine allows it in
 * this turn of the event loop. The others wait in a queue, where short reads may pass long ones for
 * a limited time.
 *
 * A response takes memory from its first key on, and its size is known only when it has been read.
 * So the reads of the queue run one after another, and each counts its memory while it grows.
 */
import { abortable, onAbort } from '../../base/abort.ts';
import { type Clock, sleep } from '../../base/clock.ts';
import type { QueueKey } from '../../base/collections/round-robin.ts';
import type { Engine, OnGrowth, ScheduleRead } from '../../engine/contract.ts';
import { abortError } from '../../model/errors.ts';
import { isSingle } from '../../model/range.ts';
import type { RangeRequest, RangeResult } from '../../model/transaction.ts';
import type { Call } from '../call.ts';
import { ASSUMED_READ_SIZE, type ReadSize, sizeOfRange } from './read-size.ts';

/**
 * While clients leave many responses unread, the queue pauses after each read, for this many times
 * the duration of the read.
 */
const PAUSE_FACTOR = 9;
const PAUSE_MS_MAX = 250;
/**
 * Each large response causes long garbage collections. So a group of clients with this many unread bytes gets one large
 * response per `SLOW_GROUP_MS`. Its unread bytes are checked again every `SLOW_GROUP_CHECK_MS`.
 */
const SLOW_GROUP_BYTES = 2 ** 24;
const SLOW_GROUP_MS = 1_000;
const LARGE_RESPONSE_KEYS = 4_096;
const SLOW_GROUP_CHECK_MS = 25;
/** A read may be overtaken by later reads for this time per key that it visits. */
const DELAY_MS_PER_KEY = 0.1;
/**
 * A read may also be overtaken for this time per millisecond of recent usage: the time that earlier reads took on its
 * connection, plus their time on all connections of its client.
 */
const DELAY_MS_PER_MS = 10;
/**
 * Recorded usage halves in this time. Without decay, a new client would overtake a busy client for as long as the
 * latter had been busy.
 */
const USAGE_HALF_LIFE_MS = 1_000;

/** Estimated memory of a key-value pair. */
const PAIR_BYTES = 512;
/**
 * The most that is counted for a response before it is read, so that a few reads can wait within the client's memory
 * limit.
 */
const ESTIMATE_BYTES_MAX = 33_554_432;

interface Waiting {
  readonly dueMs: number;
  /** The estimate that is counted for its response already. */
  readonly countedBytes: number;
  readonly isLarge: boolean;
  readonly begin: () => void;
}

/** The time that reads took, with decay applied up to `atMs`. */
interface Usage {
  readonly ms: number;
  readonly atMs: number;
}

/** The waiting reads of one connection. The read with the earliest `dueMs` starts next. */
interface Client {
  readonly queueKey: QueueKey;
  readonly reads: Waiting[];
}

export interface LongReadsOptions {
  readonly clock: Clock;
  /** Whether clients leave many responses unread. */
  readonly hasManyUnread: () => boolean;
  /** The memory that is counted for the responses to a group, including the estimates of reads that wait. */
  readonly answerBytesOf?: ((group: string) => number) | undefined;
  /** Reads that run at the same time. More than one helps only if they wait for something. */
  readonly parallel?: number;
  /** Runs when a range begins: its permission may have been revoked while it waited. */
  readonly authorize?: (request: RangeRequest, call: Call, engine: Engine) => void;
}

export class LongReads {
  readonly #options: LongReadsOptions;
  /** The clients that wait, by connection. */
  readonly #clients = new Map<object, Client>();
  /** The recent usage of each connection and group since the queue was last empty. */
  #connections = new WeakMap<object, Usage>();
  readonly #groups = new Map<string, Usage>();
  /** When the last large read of each group ended, for as long as reads wait or run. */
  readonly #groupEndMs = new Map<string, number>();
  #cancelCheck: (() => void) | undefined;
  #running = 0;

  constructor(options: LongReadsOptions) {
    this.#options = options;
  }

  /** `signal` aborts the read, whether it is waiting or running. */
  range(
    engine: Engine,
    request: RangeRequest,
    call: Call,
    signal?: AbortSignal,
  ): RangeResult | Promise<RangeResult> {
    const { synchronous } = engine;
    const answer = synchronous?.range(request);
    if (answer) return answer;
    const over = signal ?? call.signal;
    const read = async (onGrowth?: OnGrowth): Promise<RangeResult> => {
      this.#options.authorize?.(request, call, engine);
      const scheduleRead: ScheduleRead | undefined = onGrowth && ((begin) => begin(onGrowth));
      return engine.range(request, { signal: over, scheduleRead });
    };
    if (isSingle(request) && !(request.revision && synchronous)) return read();
    const size = sizeOfRange(request, engine);
    call.countAnswerBytes(estimate(size));
    return this.#run(size, read, call, over, true);
  }

  /**
   * Lets an engine schedule a read that turns out to be long. `authorize` runs when the read begins:
   * its permission may have been revoked while it waited.
   */
  schedulerFor(
    call: Call,
    authorize?: () => void | Promise<void>,
    size: ReadSize = ASSUMED_READ_SIZE,
  ): ScheduleRead {
    return (read) => {
      const begin = async (onGrowth: OnGrowth) => {
        await authorize?.();
        return read(onGrowth);
      };
      return this.#run(size, begin, call, call.signal);
    };
  }

  /** Runs `read` when it is its turn, unless `signal` aborts first. */
  async #run<T>(
    size: ReadSize,
    read: (onGrowth: OnGrowth) => Promise<T>,
    call: Call,
    signal: AbortSignal,
    isAlreadyCounted = false,
  ): Promise<T> {
    const { clock } = this.#options;
    const { queueKey } = call;
    let isCounted = isAlreadyCounted;
    const dueMs = clock.now() + size.visited * DELAY_MS_PER_KEY;
    const isLarge = size.returned >= LARGE_RESPONSE_KEYS;
    const countedBytes = isCounted ? estimate(size) : 0;
    await this.#turn(queueKey, { dueMs, isLarge, countedBytes }, signal);
    // The client may have left earlier responses unread since the request arrived.
    for (let room = call.whenAnswersRead?.(); room; room = call.whenAnswersRead?.()) {
      this.#endTurn();
      await abortable(room, signal).catch(() => {});
      await this.#turn(queueKey, { dueMs, isLarge, countedBytes: 0 }, signal);
      isCounted = false;
    }
    if (!isCounted) call.countAnswerBytes(estimate(size));
    const begunAtMs = clock.now();
    try {
      return await read(countGrowth(call, estimate(size)));
    } finally {
      const readMs = clock.now() - begunAtMs;
      this.#charge(queueKey, readMs);
      if (isLarge) this.#groupEndMs.set(queueKey.group, clock.now());
      void this.#pause(readMs).then(() => this.#endTurn());
    }
  }

  #endTurn(): void {
    this.#running--;
    this.#admit();
  }

  #turn(queueKey: QueueKey, read: Omit<Waiting, 'begin'>, signal: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      if (signal.aborted) {
        reject(abortError(signal, 'rejected'));
        return;
      }
      const removeListener = onAbort(signal, () => {
        this.#take(client, client.reads.indexOf(waiting));
        reject(abortError(signal, 'rejected'));
      });
      const begin = (): void => {
        removeListener();
        resolve();
      };
      const waiting: Waiting = { ...read, begin };
      const client = this.#clients.get(queueKey.member) ?? { queueKey, reads: [] };
      this.#clients.set(queueKey.member, client);
      let at = client.reads.length;
      while (at > 0 && client.reads[at - 1]!.dueMs > read.dueMs) at--;
      client.reads.splice(at, 0, waiting);
      this.#admit();
    });
  }

  #take(client: Client, at: number): Waiting {
    const [taken] = client.reads.splice(at, 1);
    if (client.reads.length === 0) this.#clients.delete(client.queueKey.member);
    return taken!;
  }

  #charge({ group, member }: QueueKey, readMs: number): void {
    const atMs = this.#options.clock.now();
    const add = (usage: Usage | undefined): Usage => ({ atMs, ms: recentMs(usage, atMs) + readMs });
    this.#connections.set(member, add(this.#connections.get(member)));
    this.#groups.set(group, add(this.#groups.get(group)));
  }

  async #pause(readMs: number): Promise<void> {
    const { hasManyUnread, clock } = this.#options;
    if (hasManyUnread()) await sleep(clock, Math.min(PAUSE_FACTOR * readMs, PAUSE_MS_MAX));
  }

  #admit(): void {
    const { parallel = 1 } = this.#options;
    while (this.#running < parallel && this.#clients.size > 0) {
      let next: Client | undefined;
      let earliest = Number.POSITIVE_INFINITY;
      const slow = this.#slowGroups();
      const nowMs = this.#options.clock.now();
      for (const client of this.#clients.values()) {
        const order = this.#orderOf(client, nowMs);
        const mustWait = client.reads[0]!.isLarge && slow.has(client.queueKey.group);
        if (order >= earliest || mustWait) continue;
        next = client;
        earliest = order;
      }
      if (!next) return void this.#admitLater();
      this.#running++;
      this.#take(next, 0).begin();
    }
    if (this.#running > 0) return;
    this.#connections = new WeakMap();
    this.#groups.clear();
    this.#groupEndMs.clear();
  }

  #admitLater(): void {
    const { clock } = this.#options;
    this.#cancelCheck?.();
    this.#cancelCheck = clock.wakeAt(clock.now() + SLOW_GROUP_CHECK_MS, () => this.#admit());
  }

  /** The groups whose large reads must wait, because they have not read the responses to earlier ones. */
  #slowGroups(): Set<string> {
    const { clock, answerBytesOf } = this.#options;
    const unread = new Map<string, number>();
    for (const [group, endMs] of this.#groupEndMs) {
      const bytes = clock.now() < endMs + SLOW_GROUP_MS ? (answerBytesOf?.(group) ?? 0) : 0;
      if (bytes >= SLOW_GROUP_BYTES) unread.set(group, bytes);
    }
    for (const { queueKey, reads } of unread.size > 0 ? this.#clients.values() : []) {
      const estimated = reads.reduce((sum, { countedBytes }) => sum + countedBytes, 0);
      const bytes = (unread.get(queueKey.group) ?? 0) - estimated;
      if (bytes >= SLOW_GROUP_BYTES) unread.set(queueKey.group, bytes);
      else unread.delete(queueKey.group);
    }
    return new Set(unread.keys());
  }

  #orderOf({ reads, queueKey: { group, member } }: Client, nowMs: number): number {
    const usedMs =
      recentMs(this.#groups.get(group), nowMs) + recentMs(this.#connections.get(member), nowMs);
    return reads[0]!.dueMs + DELAY_MS_PER_MS * usedMs;
  }
}

function recentMs(usage: Usage | undefined, nowMs: number): number {
  return usage ? usage.ms * 2 ** ((usage.atMs - nowMs) / USAGE_HALF_LIFE_MS) : 0;
}

/** The memory that is counted for a response before its size is known. */
function estimate({ returned }: ReadSize): number {
  return Math.min(returned * PAIR_BYTES, ESTIMATE_BYTES_MAX);
}

/** Counts the memory of a response while it is read: the estimate, until the response is larger. */
function countGrowth(call: Call, estimatedBytes: number): OnGrowth {
  let bytes = 0;
  return (more) => {
    bytes += more;
    if (bytes > estimatedBytes) call.countAnswerBytes(bytes);
  };
}
