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
import type { Clock } from '../../base/clock.ts';
import { RoundRobin } from '../../base/round-robin.ts';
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
  /** The time spent since `sinceMs` on input that was processed immediately, without being queued. */
  readonly #atOnce = { sinceMs: 0, spentMs: 0 };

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

  /** Returns whether input is left. Processes nothing if other unqueued input has just used up `TURN_MS`. */
  #processAtOnce(group: ClientGroup, processPart: ProcessPart): boolean {
    const atOnce = this.#atOnce;
    const fromMs = this.#clock.now();
    // The time spent on input does not count as a pause. Otherwise each slow part would renew the allowance.
    if (fromMs - atOnce.sinceMs > TURN_MS + Math.max(TURN_MS, atOnce.spentMs)) {
      atOnce.sinceMs = fromMs;
      atOnce.spentMs = 0;
    }
    if (atOnce.spentMs >= TURN_MS) return true;
    const isLeft = processPart(this.#partMs(group, fromMs));
    atOnce.spentMs += this.#clock.now() - fromMs;
    return isLeft;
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
