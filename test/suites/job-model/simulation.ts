/**
 * Simulated time, and the processes that live in it. Timers, requests, and responses are all events
 * in one queue. Only one event runs at a time, so the seed alone decides how they interleave.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Clock } from '../../../packages/holdfast/src/base/clock.ts';
import { type Random, seededRandom } from '../../../packages/holdfast/src/base/random.ts';

/** The date on which every sequence starts, ten seconds before a full hour. */
export const START_MS: number = Date.UTC(2001, 0, 1) - 10_000;

const HANG_MS = 120_000;

export interface Event {
  readonly atMs: number;
  /**
   * The event is delayed while this process is frozen. Requests have no owner, because they arrive
   * even if the sender has crashed.
   */
  readonly owner?: Process | undefined;
  /**
   * Set if the event can safely run while this process has a transaction open, because the
   * transaction can't block it.
   */
  readonly harmlessFor?: Process | undefined;
  run(): unknown;
}

/** A fault that strikes at one of a process's next writes. */
export interface Trap {
  writesLeft: number;
  /** Whether only transactions count as writes. */
  readonly isForTransaction?: boolean;
  readonly loses?: 'request' | 'response';
  spring(): void;
}

export class Simulation {
  nowMs = 0;
  random: Random = seededRandom(0);
  readonly events: Set<Event> = new Set();

  /** Returns a function that cancels the event. */
  add(event: Event): () => void {
    this.events.add(event);
    return () => this.events.delete(event);
  }

  /** Runs the events that come due within this time. */
  async run(ms: number): Promise<void> {
    const untilMs = this.nowMs + ms;
    await waitUntilQuiet();
    for (let event = this.#findNext(untilMs); event; event = this.#findNext(untilMs)) {
      this.nowMs = Math.max(this.nowMs, findTime(event));
      this.events.delete(event);
      await runEvent(event);
      await waitUntilQuiet();
    }
    this.nowMs = untilMs;
  }

  /**
   * Skips ahead as if every process had been paused. Requests that are in flight arrive first,
   * because a network can delay a message by seconds, but not by a month.
   */
  async skip(ms: number): Promise<void> {
    // This also visits the events that are added along the way, such as the next row of a write.
    for (const event of this.events) {
      if (event.owner) continue;
      this.events.delete(event);
      await runEvent(event);
      await waitUntilQuiet();
    }
    this.nowMs += ms;
  }

  /**
   * Delivers a process's messages in the middle of its transaction, for as long as the transaction
   * is waiting for one.
   */
  async hurry(process: Process, isWaiting: () => boolean): Promise<void> {
    while (isWaiting()) {
      await waitUntilQuiet();
      const event = [...this.events].find(({ harmlessFor }) => harmlessFor === process);
      if (!event || !isWaiting()) return;
      this.events.delete(event);
      await event.run();
    }
  }

  #findNext(untilMs: number): Event | undefined {
    let next: Event | undefined;
    for (const event of this.events) if (!next || findTime(event) < findTime(next)) next = event;
    return next && findTime(next) <= untilMs ? next : undefined;
  }
}

/** A simulated process, which also serves as the `Clock` for the code that runs in it. */
export class Process implements Clock {
  readonly simulation: Simulation;
  /** A process that has crashed is frozen forever. */
  frozenUntilMs = 0;
  offlineUntilMs = 0;
  slowUntilMs = 0;
  traps: Trap[] = [];

  constructor(simulation: Simulation) {
    this.simulation = simulation;
  }

  get isFrozen(): boolean {
    return this.frozenUntilMs > this.now();
  }

  /** Picks the arrival time for a message that's sent now. */
  findArrival({ isWrite }: { readonly isWrite: boolean }): number {
    const { random, nowMs } = this.simulation;
    // A slow network mostly delays writes. If it delayed every read too, it would usually recover
    // before a call reached its writes.
    if (nowMs < this.slowUntilMs && random.chance(isWrite ? 0.7 : 0.1))
      return nowMs + random.integer(1, 1_200);
    return nowMs + random.integer(1, random.chance(0.1) ? 40 : 4);
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.wakeAt(this.now() + ms, resolve));
  }

  now(): number {
    return this.simulation.nowMs;
  }

  wall(): number {
    return START_MS + this.now();
  }

  uptime(): number {
    return this.now();
  }

  wakeAt(atMs: number, wake: () => void): () => void {
    return this.simulation.add({ atMs: Math.ceil(atMs), owner: this, run: () => void wake() });
  }
}

function findTime({ atMs, owner }: Event): number {
  return Math.max(atMs, owner?.frozenUntilMs ?? 0);
}

async function runEvent(event: Event): Promise<void> {
  const running = event.run();
  if (running) await failIfHung('An event', running);
}

/**
 * Simulated time is frozen while we await `step`. If it's waiting for a later event, this throws
 * instead of hanging.
 */
export async function failIfHung<T>(what: string, step: T): Promise<Awaited<T>> {
  let timer: NodeJS.Timeout | undefined;
  const hang = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error(`${what} didn't finish.`)), HANG_MS);
  });
  return await Promise.race([step, hang]).finally(() => clearTimeout(timer));
}

/** Resolves once all code is waiting for another event. */
async function waitUntilQuiet(): Promise<void> {
  do await nextTurn();
  while (process.getActiveResourcesInfo().includes('Immediate'));
}
