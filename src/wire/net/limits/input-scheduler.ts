/**
 * Shares the event loop between the connections of a server while they process their input. One read can bring
 * thousands of requests, so input is processed in parts, for about a millisecond in each turn of the event loop.
 * Scheduling is round-robin at each level: between users and anonymous clients, between their groups, and between the
 * connections of a group. Within a group, new connections alternate with older ones, so that a storm of new connections
 * does not delay the group's lease renewals.
 *
 * Use it for bytes that arrive: it starts immediately if nothing else waits, and creates no promises. For long work on
 * a request that has been read, use `TimeSlicer`, where a call can leave the queue when it ends.
 */
import type { Socket } from 'node:net';
import type { Clock } from '../../../base/clock.ts';
import { RoundRobin } from '../../../base/collections/round-robin.ts';
import { type ClientGroup, groupOf, queueKeyIn } from './client-group.ts';

/**
 * The time for input per event-loop turn. A write needs up to three turns, so a flood of input delays it by three times
 * this value.
 */
const TURN_MS = 1;
/** The time slice of one connection. Requests that are processed within it are committed together. */
export const PART_MS = 1;
/** While users are active, anonymous clients get this shorter slice, and the turn ends when that time is up. */
const SHORT_PART_MS = 0.2;
const USERS_ACTIVE_MS = 10_000;
/** How long a connection counts as new. */
const NEW_MS = 5_000;

/** Processes a connection's input for about `ms`. Returns whether more is left. */
export type ProcessPart = (ms: number) => boolean;

interface Waiting {
  readonly group: ClientGroup;
  readonly processPart: ProcessPart;
  readonly newUntilMs: number;
}

export class InputScheduler {
  readonly #clock: Clock;
  readonly #waiting = new RoundRobin<Waiting>();
  #isScheduled = false;
  /** When input of a user was last processed. */
  #userAtMs = Number.NEGATIVE_INFINITY;
  /**
   * Input is processed immediately until this time. The limit is renewed only after the event loop has turned. All time counts,
   * because handlers do much of their work in microtasks, after their input was processed.
   */
  #limitAtMs = Number.NEGATIVE_INFINITY;
  /** The event loop has not turned since the limit was set. */
  #isTurnPending = false;

  readonly #onTurn = (): void => {
    this.#isTurnPending = false;
  };

  readonly #serve = (): void => {
    let nowMs = this.#clock.now();
    let untilMs = nowMs + TURN_MS;
    do {
      const waiting = this.#waiting.next();
      if (!waiting) {
        this.#isScheduled = false;
        return;
      }
      const ms = this.#partMs(waiting.group, nowMs);
      if (waiting.processPart(ms)) this.#enter(waiting, nowMs);
      if (ms === SHORT_PART_MS) untilMs = Math.min(untilMs, nowMs + ms);
      nowMs = this.#clock.now();
    } while (nowMs < untilMs);
    setImmediate(this.#serve);
  };

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Whether something waits for its turn. */
  get isBusy(): boolean {
    return this.#isScheduled;
  }

  /**
   * Calls `processPart` in turn with those of other connections, until it returns false. The first call is
   * immediate if no other input waits, which saves time for a single short request.
   */
  add(
    group: ClientGroup,
    processPart: ProcessPart,
    newUntilMs: number = Number.NEGATIVE_INFINITY,
  ): void {
    if (!this.#isScheduled && !this.#processAtOnce(group, processPart)) return;
    this.#enter({ group, processPart, newUntilMs }, this.#clock.now());
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    setImmediate(this.#serve);
  }

  /** Returns `add` for the input of a connection that was just opened. */
  inputOf(socket: Socket): (processPart: ProcessPart) => void {
    const newUntilMs = this.#clock.now() + NEW_MS;
    return (processPart) => this.add(groupOf(socket), processPart, newUntilMs);
  }

  /** Returns whether input is left. Processes nothing if this turn of the event loop has used up its time. */
  #processAtOnce(group: ClientGroup, processPart: ProcessPart): boolean {
    const nowMs = this.#clock.now();
    if (nowMs >= this.#limitAtMs) {
      if (this.#isTurnPending) return true;
      this.#isTurnPending = true;
      this.#limitAtMs = nowMs + TURN_MS;
      setImmediate(this.#onTurn);
    }
    return processPart(this.#partMs(group, nowMs));
  }

  #partMs({ isAnonymous }: ClientGroup, nowMs: number): number {
    if (!isAnonymous) this.#userAtMs = nowMs;
    return isAnonymous && nowMs - this.#userAtMs < USERS_ACTIVE_MS ? SHORT_PART_MS : PART_MS;
  }

  #enter(waiting: Waiting, nowMs: number): void {
    const { divisions = [], group, member } = queueKeyIn(waiting.group, waiting.processPart);
    const age = nowMs < waiting.newUntilMs ? 'new' : 'established';
    this.#waiting.add({ divisions: [...divisions, group], group: age, member }, waiting);
  }
}
